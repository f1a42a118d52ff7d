import io.understudy.jms.UnderstudyXAConnectionFactory;
import jakarta.jms.BytesMessage;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.XAConnection;
import jakarta.jms.XAConnectionFactory;
import jakarta.jms.XASession;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.Executors;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.apache.activemq.artemis.core.transaction.impl.XidImpl;
import org.apache.activemq.artemis.jms.client.ActiveMQXAConnectionFactory;

/** The clients of commit_rate.py. Answers each line "CLIENTS MILLISECONDS" with "COMMITS SECONDS OWN-CPU-SECONDS". */
public final class CommitRate {
  // Messages in each queue, so that a receive does not wait for the previous commit's delivery.
  private static final int BACKLOG = 10;
  private static final int RECEIVE_TIMEOUT_MS = 30_000;
  private static final byte[] BODY = new byte[1024];

  private final int client;
  private final XASession session;
  private final MessageProducer producer;
  private final MessageConsumer consumer;
  private long sent;

  private CommitRate(XAConnectionFactory factory, int client) throws JMSException, XAException {
    this.client = client;
    XAConnection connection = factory.createXAConnection("guest", "guest");
    session = connection.createXASession();
    Queue queue = session.createQueue("commits-" + client);
    producer = session.createProducer(queue);
    consumer = session.createConsumer(queue);
    connection.start();
    while (sent < BACKLOG) {
      transact();
    }
  }

  public static void main(String[] arguments) throws Exception {
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      System.exit(1);
    });
    String uri = arguments[0];
    XAConnectionFactory factory =
        uri.startsWith("amqp:") ? new UnderstudyXAConnectionFactory(uri) : new ActiveMQXAConnectionFactory(uri);
    List<CommitRate> clients = new ArrayList<>();
    var threads = Executors.newCachedThreadPool();
    for (var input = new Scanner(System.in); input.hasNextInt(); ) {
      int count = input.nextInt();
      while (clients.size() < count) {
        clients.add(new CommitRate(factory, clients.size()));
      }
      double cpu = cpuSeconds();
      long start = System.nanoTime();
      long deadline = start + input.nextLong() * 1_000_000;
      long commits = 0;
      for (var result : clients.stream().limit(count).map(it -> threads.submit(() -> it.runUntil(deadline))).toList()) {
        commits += result.get();
      }
      System.out.println(commits + " " + (System.nanoTime() - start) / 1e9 + " " + (cpuSeconds() - cpu));
    }
    System.exit(0);
  }

  private static double cpuSeconds() {
    return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos() / 1e9;
  }

  private long runUntil(long deadline) throws JMSException, XAException {
    long before = sent;
    while (System.nanoTime() - deadline < 0) {
      transact();
    }
    return sent - before;
  }

  private void transact() throws JMSException, XAException {
    XAResource resource = session.getXAResource();
    Xid xid = new XidImpl(new byte[] {1}, 1, ByteBuffer.allocate(12).putInt(client).putLong(sent).array());
    resource.start(xid, XAResource.TMNOFLAGS);
    if (sent >= BACKLOG) {
      var received = consumer.receive(RECEIVE_TIMEOUT_MS);
      if (received == null || received.getLongProperty("number") != sent - BACKLOG) {
        throw new IllegalStateException("expected message " + (sent - BACKLOG) + ", but received " + received);
      }
    }
    BytesMessage message = session.createBytesMessage();
    message.writeBytes(BODY);
    message.setLongProperty("number", sent++);
    producer.send(message);
    resource.end(xid, XAResource.TMSUCCESS);
    if (resource.prepare(xid) != XAResource.XA_OK) {
      throw new IllegalStateException("the branch was read-only");
    }
    resource.commit(xid, false);
  }
}
