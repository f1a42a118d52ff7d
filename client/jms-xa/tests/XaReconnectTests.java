import static javax.transaction.xa.XAException.XAER_RMFAIL;
import static javax.transaction.xa.XAException.XA_RBCOMMFAIL;
import static javax.transaction.xa.XAResource.TMSUCCESS;

import jakarta.jms.IllegalStateException;
import jakarta.jms.JMSException;
import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.util.HexFormat;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsConnectionListener;

/** Qpid's failover transport, through a relay that cuts the connection. */
final class XaReconnectTests extends XaFixture {
  private final AtomicBoolean dropsNextOutcome = new AtomicBoolean();
  private final Semaphore restored = new Semaphore(0);
  private ServerSocket relay;
  private volatile Socket client;

  public void aBranchDoesNotContinueOnANewConnection() throws Exception {
    work();
    client.close();
    awaitReconnect();
    refused(IllegalStateException.class, () -> send(xa, target, "second half"));
    fails(XA_RBCOMMFAIL, "", this::prepare);
    expectRolledBack();
  }

  public void aReconnectBetweenBranchesIsHarmless() throws Exception {
    input.close();
    client.close();
    awaitReconnect();
    input = xa.createConsumer(queue);
    work();
    prepare();
    expect(output, "none");
    resource.commit(xid, false);
    expectCommitted("b");
  }

  public void lostAnswersInTwoPhasesAreUnknownOutcomes() throws Exception {
    work();
    loseAnswer(this::prepare);
    equal(1, recover().size());
    expect(output, "none");
    loseAnswer(() -> resource.commit(xid, false));
    expectCommitted("b");
  }

  public void aLostAnswerInOnePhaseIsNoRollback() throws Exception {
    work();
    resource.end(xid, TMSUCCESS);
    loseAnswer(() -> resource.commit(xid, true));
    expect(output, "b");
    send(xa, target, "c");
    expectCommitted("c");
  }

  @Override
  void connectXa(String url) throws JMSException {
    try {
      relay = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"));
    } catch (IOException error) {
      throw new AssertionError(error);
    }
    inThread(() -> {
      while (true) {
        Socket front = relay.accept();
        Socket back = new Socket("127.0.0.1", URI.create(url).getPort());
        client = front;
        inThread(() -> copy(front, back, new AtomicBoolean()));
        inThread(() -> copy(back, front, dropsNextOutcome));
      }
    });
    super.connectXa("failover:(amqp://127.0.0.1:" + relay.getLocalPort() + ")?failover.maxReconnectAttempts=5");
    InvocationHandler handler = (self, method, arguments) -> {
      restored.release(method.getName().equals("onConnectionRestored") ? 1 : 0);
      return null;
    };
    Object listener = Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {JmsConnectionListener.class}, handler);
    ((JmsConnection) xaConnection).addConnectionListener((JmsConnectionListener) listener);
  }

  private void loseAnswer(Call call) throws Exception {
    dropsNextOutcome.set(true);
    fails(XAER_RMFAIL, "", call);
    awaitReconnect();
  }

  private void awaitReconnect() throws InterruptedException {
    check(restored.tryAcquire(TIMEOUT_MS, TimeUnit.MILLISECONDS), "no reconnect");
  }

  private static void copy(Socket from, Socket to, AtomicBoolean dropsOutcome) throws IOException {
    try (from; to) {
      byte[] buffer = new byte[65_536];
      for (int size; (size = from.getInputStream().read(buffer)) > 0;) {
        boolean hasAccepted = HexFormat.ofDelimiter(" ").formatHex(buffer, 0, size).contains("00 53 24");
        if (hasAccepted && dropsOutcome.getAndSet(false)) {
          return;
        }
        to.getOutputStream().write(buffer, 0, size);
      }
    }
  }
}
