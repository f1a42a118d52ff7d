import static javax.transaction.xa.XAResource.TMNOFLAGS;
import static javax.transaction.xa.XAResource.TMSTARTRSCAN;
import static javax.transaction.xa.XAResource.TMSUCCESS;
import static javax.transaction.xa.XAResource.XA_OK;

import io.understudy.jms.UnderstudyXAConnectionFactory;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Queue;
import jakarta.jms.XAConnection;
import jakarta.jms.XASession;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;

/** Adds an XA session that moves messages from the queue to a second one. */
abstract class XaFixture extends JmsFixture {
  final Xid xid = xid(0);
  XAConnection xaConnection;
  XASession xa;
  XAResource resource;
  Queue target;
  /** Reads the queue in the XA session. */
  MessageConsumer input;
  /** Reads the target on another connection. */
  MessageConsumer output;

  interface Call {
    void run() throws Exception;
  }

  record Id(int getFormatId, byte[] getGlobalTransactionId, byte[] getBranchQualifier) implements Xid {}

  @Override
  void open(String url) throws JMSException {
    super.open(url);
    target = session.createQueue("target-" + id);
    output = session.createConsumer(target);
    connectXa(url);
  }

  void connectXa(String url) throws JMSException {
    if (xaConnection != null) {
      xaConnection.close();
    }
    xaConnection = openXaConnection(url);
    xaConnection.start();
    xa = xaConnection.createXASession();
    resource = xa.getXAResource();
    input = xa.createConsumer(queue);
  }

  XAConnection openXaConnection(String url) throws JMSException {
    return xaFactory(url).createXAConnection();
  }

  @Override
  void close() throws JMSException {
    if (xaConnection != null) {
      xaConnection.close();
    }
    super.close();
  }

  static UnderstudyXAConnectionFactory xaFactory(String url) {
    UnderstudyXAConnectionFactory bean = new UnderstudyXAConnectionFactory();
    bean.setUsername("guest");
    bean.setPassword("guest");
    bean.setRequestTimeout(TIMEOUT_MS);
    bean.setSendTimeout(TIMEOUT_MS);
    bean.setRemoteURI(url);
    return bean;
  }

  final Xid xid(int number) {
    return new Id(-2, id.getBytes(), number == 0 ? new byte[0] : Integer.toString(number).getBytes());
  }

  /** Starts a branch that receives "a" and sends "b". */
  void work() throws Exception {
    send(queue, "a");
    resource.start(xid, TMNOFLAGS);
    expect(input, "a");
    send(xa, target, "b");
  }

  void prepare() throws XAException {
    resource.end(xid, TMSUCCESS);
    equal(XA_OK, resource.prepare(xid));
  }

  /** This test's prepared branches. */
  List<Xid> recover() throws XAException {
    return Stream.of(resource.recover(TMSTARTRSCAN)).filter(it -> id.equals(new String(it.getGlobalTransactionId()))).toList();
  }

  void expectCommitted(String body) throws Exception {
    expect(output, body, "none");
    equal(List.of(), recover());
    xaConnection.close();
    expect(session.createConsumer(queue), "none");
  }

  /** The same session and consumer can repeat the work, and nothing is left of the first attempt. */
  void expectRolledBack() throws Exception {
    resource.start(xid, TMNOFLAGS);
    expectReturned(input, "a");
    send(xa, target, "again");
    prepare();
    expect(output, "none");
    resource.commit(xid, false);
    expectCommitted("again");
  }

  static void fails(int code, String text, Call call) throws Exception {
    try {
      call.run();
    } catch (XAException error) {
      check(error.errorCode == code && error.getMessage().contains(text), "found " + error.errorCode + ", " + error);
      return;
    }
    throw new AssertionError("not refused");
  }

  static FutureTask<Void> inThread(Call call) {
    FutureTask<Void> task = new FutureTask<>(() -> {
      call.run();
      return null;
    });
    Thread thread = new Thread(task);
    thread.setDaemon(true);
    thread.start();
    return task;
  }
}
