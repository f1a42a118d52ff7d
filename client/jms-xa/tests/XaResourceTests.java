import static javax.transaction.xa.XAException.XAER_DUPID;
import static javax.transaction.xa.XAException.XAER_INVAL;
import static javax.transaction.xa.XAException.XAER_NOTA;
import static javax.transaction.xa.XAException.XAER_PROTO;
import static javax.transaction.xa.XAException.XAER_RMFAIL;
import static javax.transaction.xa.XAException.XA_RBROLLBACK;
import static javax.transaction.xa.XAException.XA_RBTIMEOUT;
import static javax.transaction.xa.XAResource.TMENDRSCAN;
import static javax.transaction.xa.XAResource.TMFAIL;
import static javax.transaction.xa.XAResource.TMJOIN;
import static javax.transaction.xa.XAResource.TMNOFLAGS;
import static javax.transaction.xa.XAResource.TMRESUME;
import static javax.transaction.xa.XAResource.TMSTARTRSCAN;
import static javax.transaction.xa.XAResource.TMSUCCESS;
import static javax.transaction.xa.XAResource.TMSUSPEND;
import static javax.transaction.xa.XAResource.XA_RDONLY;

import jakarta.jms.IllegalStateException;
import jakarta.jms.JMSException;
import jakarta.jms.JMSSecurityException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.TransactionInProgressException;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.junit.jupiter.api.Test;

/** The contract of XAResource and XASession. */
final class XaResourceTests extends XaFixture {
  @Test
  void aPreparedBranchOutlivesItsConnection() throws Exception {
    work();
    prepare();
    XAResource closed = resource;
    connectXa(factory.getRemoteURI());
    fails(XAER_RMFAIL, "", () -> closed.commit(xid, false));
    fails(XAER_RMFAIL, "", () -> closed.recover(TMSTARTRSCAN));
    expect(input, "none");
    expect(output, "none");
    xaConnection.stop();
    resource.commit(recover().get(0), false);
    expectCommitted("b");
  }

  @Test
  void aPreparedBranchIsRolledBack() throws Exception {
    work();
    prepare();
    fails(XAER_PROTO, "is prepared", () -> resource.forget(xid));
    resource.rollback(xid);
    expectRolledBack();
  }

  @Test
  void aRollbackBeforeThePrepareKeepsTheOrder() throws Exception {
    work();
    send(queue, "later");
    resource.end(xid, TMFAIL);
    fails(XA_RBROLLBACK, "TMFAIL", () -> resource.prepare(xid));
    expect(input, "a#2", "later");
    expect(output, "none");
  }

  @Test
  void aSessionCanBeClosedBeforeTheCommit() throws Exception {
    work();
    input.close();
    xa.close();
    resource.end(xid, TMSUCCESS);
    resource.commit(xid, true);
    refused(IllegalStateException.class, xa::createMessage);
    expectCommitted("b");
  }

  @Test
  void aBranchIsSuspendedResumedAndJoined() throws Exception {
    work();
    resource.end(xid, TMSUSPEND);
    refused(IllegalStateException.class, () -> send(xa, target, "stray"));
    fails(XAER_PROTO, "another session", () -> resource.start(xid(1), TMNOFLAGS));
    resource.start(xid, TMRESUME);
    resource.end(xid, TMSUCCESS);
    XAResource other = xaConnection.createXASession().getXAResource();
    check(resource.isSameRM(resource) && !resource.isSameRM(other), "a manager that asks gives each session a branch");
    fails(XAER_NOTA, "", () -> other.start(xid(1), TMJOIN));
    resource.start(xid, TMJOIN);
    send(xa, target, "c");
    prepare();
    other.commit(xid, false);
    expect(output, "b");
    expectCommitted("c");
  }

  @Test
  void wrongCallsChangeNothing() throws Exception {
    work();
    refused(TransactionInProgressException.class, xa::commit);
    refused(TransactionInProgressException.class, xa.getSession()::rollback);
    fails(XAER_DUPID, "", () -> resource.start(xid, TMNOFLAGS));
    fails(XAER_PROTO, "", () -> resource.prepare(xid));
    fails(XAER_PROTO, "", () -> resource.commit(xid, false));
    fails(XAER_NOTA, "", () -> resource.commit(xid(1), true));
    fails(XAER_NOTA, "no branch", () -> resource.rollback(xid(1)));
    fails(XAER_INVAL, "", () -> resource.end(xid, TMJOIN));
    fails(XAER_INVAL, "", () -> resource.rollback(new Id(1, new byte[65], new byte[0])));
    prepare();
    resource.commit(xid, false);
    expectCommitted("b");
  }

  @Test
  void browsingIsReadOnly() throws Exception {
    input.close();
    send(queue, "a");
    resource.start(xid, TMNOFLAGS);
    equal(List.of("a"), bodies(xa.createBrowser(queue).getEnumeration()));
    resource.end(xid, TMSUCCESS);
    equal(XA_RDONLY, resource.prepare(xid));
  }

  @Test
  void aFullQueueRefusesTheBranch() throws Exception {
    Queue full = session.createQueue("one-" + id);
    send(full, "first");
    work();
    send(xa, full, "second");
    fails(XA_RBROLLBACK, "is full", this::prepare);
    expectRolledBack();
  }

  @Test
  void anOversizedBranchIsRefused() throws Exception {
    work();
    send(xa, target, Collections.nCopies(1_200, "x".repeat(60_000)).toArray(String[]::new));
    fails(XA_RBROLLBACK, "transaction", this::prepare);
    input.close();
    input = xa.createConsumer(queue);
    expectRolledBack();
  }

  @Test
  void topicsDelaysAndTemporaryQueuesTakePart() throws Exception {
    Queue temporary = session.createTemporaryQueue();
    List<MessageConsumer> consumers = List.of(output, session.createConsumer(topic), session.createConsumer(temporary));
    resource.start(xid, TMNOFLAGS);
    sendDelayed(xa, target, "a", 500);
    send(xa, topic, "a");
    send(xa, temporary, "a");
    send(xa, xa.createTopic("unread-" + id), "a");
    prepare();
    for (MessageConsumer consumer : consumers) {
      expect(consumer, "none");
    }
    resource.commit(xid, false);
    for (MessageConsumer consumer : consumers) {
      expect(consumer, "a", "none");
    }
  }

  @Test
  void aTimeoutReleasesTheMessages() throws Exception {
    resource.setTransactionTimeout(3);
    work();
    input.close();
    expect(session.createConsumer(queue), "a#2");
    refused(IllegalStateException.class, () -> send(xa, target, "stray"));
    fails(XA_RBTIMEOUT, "3 s", this::prepare);
    expect(output, "none");
  }

  @Test
  void aBlockedSessionDoesNotDelayAnothersTimeout() throws Exception {
    XAResource blocked = xaConnection.createXASession().getXAResource();
    blocked.setTransactionTimeout(1);
    // A blocked send or prepare holds this lock.
    synchronized (blocked) {
      blocked.start(xid(1), TMNOFLAGS);
      aTimeoutReleasesTheMessages();
    }
  }

  @Test
  void anInterruptedThreadRollsBackBeforeThePrepare() throws Exception {
    work();
    resource.end(xid, TMFAIL);
    rollBackInterrupted();
  }

  @Test
  void anInterruptedThreadRollsBackAfterThePrepare() throws Exception {
    work();
    prepare();
    rollBackInterrupted();
  }

  private void rollBackInterrupted() throws Exception {
    Thread.currentThread().interrupt();
    resource.rollback(xid);
    check(Thread.interrupted(), "the interrupt was lost");
    expectRolledBack();
  }

  @Test
  void workIsRefusedAfterAnotherThreadsRollback() throws Exception {
    CompletableFuture<JMSException> reported = new CompletableFuture<>();
    xaConnection.setExceptionListener(reported::complete);
    work();
    FutureTask<Void> reaper = inThread(() -> {
      resource.end(xid, TMFAIL);
      resource.rollback(xid);
    });
    refused(IllegalStateException.class, () -> receive(input));
    reaper.get();
    refused(IllegalStateException.class, () -> send(xa, target, "stray"));
    expectRolledBack();
    equal(null, reported.getNow(null));
  }

  @Test
  void workOutsideATransactionIsCommittedAtOnce() throws Exception {
    send(xa, queue, "a");
    expect(input, "a");
    send(xa, target, "b");
    expectCommitted("b");
  }

  @Test
  void aListenerIsRefusedAndLosesNothing() throws Exception {
    CompletableFuture<Object> first = new CompletableFuture<>();
    xaConnection.setExceptionListener(first::complete);
    input.setMessageListener(first::complete);
    send(queue, "a");
    equal(IllegalStateException.class, first.get(TIMEOUT_MS, TimeUnit.MILLISECONDS).getClass());
    equal("a", receive(session.createConsumer(queue)).getBody(String.class));
  }

  @Test
  void qpidsOptionsDoNotWeakenABranch() throws Exception {
    connectXa(factory.getRemoteURI()
        + "?jms.forceAsyncSend=true&jms.presettlePolicy.presettleAll=true&jms.queuePrefix=/queues/&jms.clientID=xa" + id);
    equal("xa" + id, xaConnection.getClientID());
    work();
    prepare();
    resource.rollback(xid);
    fails(XAER_NOTA, "", () -> resource.commit(xid, false));
    expectRolledBack();
  }

  @Test
  void aScanReturnsMoreThanOnePage() throws Exception {
    MessageProducer producer = xa.createProducer(target);
    for (int number = 0; number < 260; number++) {
      resource.start(xid(number), TMNOFLAGS);
      producer.send(text("a"));
      resource.end(xid(number), TMSUCCESS);
      resource.prepare(xid(number));
    }
    List<Xid> found = recover();
    equal(0, resource.recover(TMENDRSCAN).length);
    for (Xid each : found) {
      resource.commit(each, false);
    }
    equal(260, drain(output).size());
  }

  @Test
  void aWrongPasswordIsReportedAsSuch() throws Exception {
    refused(JMSSecurityException.class, () -> xaFactory(factory.getRemoteURI()).createXAConnection("nobody", "wrong").close());
  }
}
