import static javax.transaction.xa.XAException.XAER_NOTA;
import static javax.transaction.xa.XAException.XAER_PROTO;
import static javax.transaction.xa.XAException.XA_RBCOMMFAIL;
import static javax.transaction.xa.XAException.XA_RBROLLBACK;
import static javax.transaction.xa.XAException.XA_RBTIMEOUT;
import static javax.transaction.xa.XAResource.TMFAIL;
import static javax.transaction.xa.XAResource.TMJOIN;
import static javax.transaction.xa.XAResource.TMNOFLAGS;
import static javax.transaction.xa.XAResource.TMSUCCESS;
import static javax.transaction.xa.XAResource.XA_OK;

import io.understudy.jms.UnderstudyXAConnectionFactory;
import jakarta.jms.CompletionListener;
import jakarta.jms.IllegalStateException;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Queue;
import jakarta.jms.XAConnection;
import jakarta.jms.XASession;
import java.util.Collections;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.transaction.xa.XAResource;
import org.junit.jupiter.api.Test;

/** One branch in two sessions, on different connections of one factory. */
final class XaJoinTests extends XaFixture {
  private XAConnection secondConnection;
  private XASession second;
  private XAResource joined;

  @Test
  void aJoinedSendIsCommittedInOnePhase() throws Exception {
    workAndJoin();
    Message sent = text("c");
    second.createProducer(target).send(sent);
    joined.end(xid, TMSUCCESS);
    expect(output, "none");
    joined.commit(xid, true);
    expect(output, "b");
    equal(sent.getJMSMessageID(), receive(output).getJMSMessageID());
    expect(output, "none");
    xaConnection.close();
    expect(session.createConsumer(queue), "none");
  }

  @Test
  void recoveryFindsOneBranchWithAllTheWork() throws Exception {
    workAndJoin();
    send(second, target, "c");
    prepareJoined();
    connectXa(factory.getRemoteURI());
    expect(output, "none");
    equal(1, recover().size());
    resource.commit(recover().get(0), false);
    expect(output, "b");
    expectCommitted("c");
  }

  @Test
  void aReceiveTakesOverTheEarlierSends() throws Exception {
    sendAndJoinToReceive();
    prepareJoined();
    expect(output, "none");
    resource.commit(xid, false);
    expect(output, "b");
    secondConnection.close();
    input = xa.createConsumer(queue);
    expect(input, "none");
    // The first session's own transaction no longer has "b".
    send(xa, target, "d");
    expect(output, "c");
    expectCommitted("d");
  }

  @Test
  void aRollbackUndoesBothSessions() throws Exception {
    sendAndJoinToReceive();
    joined.end(xid, TMSUCCESS);
    resource.rollback(xid);
    secondConnection.close();
    input = xa.createConsumer(queue);
    expectRolledBack();
  }

  @Test
  void oneSessionsFailureFailsTheBranch() throws Exception {
    workAndJoin();
    send(second, target, "c");
    joined.end(xid, TMFAIL);
    fails(XA_RBROLLBACK, "TMFAIL", () -> resource.prepare(xid));
    expectRolledBack();
  }

  @Test
  void aFullQueueRefusesTheWholeBranch() throws Exception {
    Queue full = session.createQueue("one-" + id);
    send(full, "first");
    workAndJoin();
    send(second, full, "second");
    fails(XA_RBROLLBACK, "is full", this::prepareJoined);
    expectRolledBack();
  }

  @Test
  void theFirstSessionsTimeoutCoversBoth() throws Exception {
    resource.setTransactionTimeout(5);
    workAndJoin();
    send(second, target, "c");
    input.close();
    expect(session.createConsumer(queue), "a#2");
    refused(IllegalStateException.class, () -> send(second, target, "stray"));
    fails(XA_RBTIMEOUT, "5 s", this::prepareJoined);
    expect(output, "none");
  }

  @Test
  void losingTheConnectionWithTheWorkFailsTheBranch() throws Exception {
    workAndJoin();
    send(second, target, "c");
    xaConnection.close();
    fails(XA_RBCOMMFAIL, "", this::prepareJoined);
    expectReturned(session.createConsumer(queue), "a");
    expect(output, "none");
  }

  @Test
  void aPrepareNeedsBothSessionsToHaveEnded() throws Exception {
    workAndJoin();
    fails(XAER_PROTO, "ACTIVE", () -> resource.prepare(xid));
    prepareJoined();
    joined.commit(xid, false);
    expectCommitted("b");
  }

  @Test
  void aResourceThatCouldNotJoinRollsTheBranchBack() throws Exception {
    work();
    resource.end(xid, TMFAIL);
    fails(XA_RBROLLBACK, "TMFAIL", () -> joined.start(xid, TMJOIN));
    joined.rollback(xid);
    expectRolledBack();
  }

  @Test
  void aSecondReceiverIsRefusedAndLosesNothing() throws Exception {
    Queue other = session.createQueue("other-" + id);
    send(other, "x");
    workAndJoin();
    try (MessageConsumer consumer = second.createConsumer(other)) {
      refused(IllegalStateException.class, () -> receive(consumer));
    }
    prepareJoined();
    joined.commit(xid, false);
    equal("x", receive(session.createConsumer(other)).getBody(String.class));
    expectCommitted("b");
  }

  @Test
  void aReceiveIsRefusedIfTheSendsAreTooLargeToTakeOver() throws Exception {
    input.close();
    send(queue, "a");
    resource.start(xid, TMNOFLAGS);
    send(xa, target, Collections.nCopies(9, "x".repeat(2 << 20)).toArray(String[]::new));
    resource.end(xid, TMSUCCESS);
    joined.start(xid, TMJOIN);
    try (MessageConsumer consumer = second.createConsumer(queue)) {
      refused(IllegalStateException.class, () -> receive(consumer));
    }
    joined.end(xid, TMFAIL);
    joined.rollback(xid);
    equal("a", receive(session.createConsumer(queue)).getBody(String.class));
    expect(output, "none");
  }

  @Test
  void aJoinedSendCallsItsCompletionListener() throws Exception {
    workAndJoin();
    CompletableFuture<Message> completed = new CompletableFuture<>();
    second.createProducer(target).send(text("c"), new CompletionListener() {
      @Override
      public void onCompletion(Message message) {
        completed.complete(message);
      }

      @Override
      public void onException(Message message, Exception error) {
        completed.completeExceptionally(error);
      }
    });
    equal("c", describe(completed.get(TIMEOUT_MS, TimeUnit.MILLISECONDS)));
    prepareJoined();
    joined.commit(xid, false);
    expect(output, "b");
    expectCommitted("c");
  }

  @Test
  void anotherFactoryCannotJoin() throws Exception {
    work();
    try (XAConnection stranger = xaFactory(factory.getRemoteURI()).createXAConnection()) {
      fails(XAER_NOTA, "", () -> stranger.createXASession().getXAResource().start(xid, TMJOIN));
    }
    prepare();
    fails(XAER_NOTA, "", () -> joined.start(xid, TMJOIN));
    resource.commit(xid, false);
    expectCommitted("b");
  }

  @Override
  XAConnection openXaConnection(String url) throws JMSException {
    closeSecond();
    UnderstudyXAConnectionFactory shared = xaFactory(url);
    secondConnection = shared.createXAConnection();
    secondConnection.start();
    second = secondConnection.createXASession();
    joined = second.getXAResource();
    return shared.createXAConnection();
  }

  @Override
  void close() throws JMSException {
    closeSecond();
    super.close();
  }

  private void closeSecond() throws JMSException {
    if (secondConnection != null) {
      secondConnection.close();
    }
  }

  private void workAndJoin() throws Exception {
    work();
    resource.end(xid, TMSUCCESS);
    joined.start(xid, TMJOIN);
  }

  /** The first session sends "b". The second receives "a" and sends "c". */
  private void sendAndJoinToReceive() throws Exception {
    input.close();
    send(queue, "a");
    resource.start(xid, TMNOFLAGS);
    send(xa, target, "b");
    resource.end(xid, TMSUCCESS);
    joined.start(xid, TMJOIN);
    expect(second.createConsumer(queue), "a");
    send(second, target, "c");
  }

  private void prepareJoined() throws Exception {
    joined.end(xid, TMSUCCESS);
    equal(XA_OK, joined.prepare(xid));
  }
}
