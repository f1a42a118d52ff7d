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
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsConnectionListener;
import org.junit.jupiter.api.Test;

/** Qpid's failover transport, through a relay that cuts the connection. */
final class XaReconnectTests extends XaFixture {
  private final AtomicBoolean dropsNextOutcome = new AtomicBoolean();
  private final Semaphore restored = new Semaphore(0);
  private ServerSocket relay;
  /** The connection for decisions, the working connection, and then their replacements. */
  private final List<Socket> clients = new CopyOnWriteArrayList<>();

  @Test
  void aBranchDoesNotContinueOnANewConnection() throws Exception {
    work();
    clients.get(1).close();
    awaitReconnect();
    refused(IllegalStateException.class, () -> send(xa, target, "second half"));
    fails(XA_RBCOMMFAIL, "", this::prepare);
    expectRolledBack();
  }

  @Test
  void aReconnectBetweenBranchesIsHarmless() throws Exception {
    input.close();
    clients.get(1).close();
    awaitReconnect();
    input = xa.createConsumer(queue);
    work();
    prepare();
    expect(output, "none");
    resource.commit(xid, false);
    expectCommitted("b");
  }

  @Test
  void lostAnswersInTwoPhasesAreUnknownOutcomes() throws Exception {
    work();
    loseAnswer(this::prepare);
    equal(1, recover().size());
    expect(output, "none");
    dropsNextOutcome.set(true);
    fails(XAER_RMFAIL, "", () -> resource.commit(xid, false));
    expectCommitted("b");
  }

  @Test
  void aLostAnswerInOnePhaseIsNoRollback() throws Exception {
    work();
    resource.end(xid, TMSUCCESS);
    loseAnswer(() -> resource.commit(xid, true));
    expect(output, "b");
    send(xa, target, "c");
    expectCommitted("c");
  }

  @Test
  void withoutFailoverDecisionsOutliveTheWorkingConnection() throws Exception {
    prepareAndCutWithoutFailover(1);
    resource.commit(xid, false);
    expectCommitted("b");
  }

  @Test
  void withoutFailoverLosingTheConnectionForDecisionsFailsBoth() throws Exception {
    prepareAndCutWithoutFailover(0);
    fails(XAER_RMFAIL, "", () -> resource.commit(xid, false));
    refused(JMSException.class, xaConnection::createXASession);
    super.connectXa(factory.getRemoteURI());
    resource.commit(xid, false);
    expectCommitted("b");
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
        clients.add(front);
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

  private void prepareAndCutWithoutFailover(int client) throws Exception {
    clients.clear();
    super.connectXa("amqp://127.0.0.1:" + relay.getLocalPort());
    CompletableFuture<JMSException> reported = new CompletableFuture<>();
    xaConnection.setExceptionListener(reported::complete);
    work();
    prepare();
    clients.get(client).close();
    reported.get(TIMEOUT_MS, TimeUnit.MILLISECONDS);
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
