import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import org.apache.qpid.jms.JmsConnectionFactory;

/** The workloads of ../program.py with Qpid JMS: one connection, and one session for each role. */
final class JmsClient {
  private static final int CIRCULATING = 5;
  private static final int PAUSE_MS = 5;
  private static volatile boolean stopping;

  private interface Role {
    void play(Session session) throws JMSException, InterruptedException;
  }

  public static void main(String[] arguments) throws Exception {
    try (Connection connection = new JmsConnectionFactory("amqp://127.0.0.1:" + arguments[0]).createConnection("guest", "guest")) {
      connection.setExceptionListener(JmsClient::fail);
      connection.start();
      start(connection.createSession(), JmsClient::publish);
      start(connection.createSession(Session.CLIENT_ACKNOWLEDGE), session -> receive(session, "stream"));
      start(connection.createSession(), session -> receive(session, "tx"));
      start(connection.createSession(Session.DUPS_OK_ACKNOWLEDGE), JmsClient::serve);
      start(connection.createSession(), JmsClient::call);
      start(connection.createSession(Session.SESSION_TRANSACTED), JmsClient::transact);
      while (System.in.read() >= 0) {
        stopping = true;
      }
    }
  }

  private static void publish(Session session) throws JMSException, InterruptedException {
    MessageProducer producer = session.createProducer(queue(session, "stream"));
    for (int number = 0; !stopping; number++) {
      producer.send(session.createTextMessage(body(number)));
      report("stream confirmed", number);
      Thread.sleep(1);
    }
    report("stream stopped", 0);
  }

  private static void receive(Session session, String workload) throws JMSException {
    session.createConsumer(queue(session, workload)).setMessageListener(message -> play(session, own -> {
      message.acknowledge();
      report(workload + " received", message);
    }));
  }

  private static void serve(Session session) throws JMSException {
    MessageProducer producer = session.createProducer(null);
    session.createConsumer(queue(session, "rpc")).setMessageListener(request -> play(session, own -> {
      producer.send(request.getJMSReplyTo(), own.createTextMessage(request.getBody(String.class)));
      report("rpc served", request);
    }));
  }

  private static void call(Session session) throws JMSException, InterruptedException {
    Queue replies = session.createTemporaryQueue();
    MessageConsumer consumer = session.createConsumer(replies);
    for (int number = 0; !stopping; number++) {
      Message request = session.createTextMessage(body(number));
      request.setJMSReplyTo(replies);
      report("rpc called", number);
      // A producer for each request and short timeouts make faults hit attaches and drains.
      try (MessageProducer producer = session.createProducer(queue(session, "rpc"))) {
        producer.send(request);
      }
      Message reply = null;
      while (reply == null) {
        reply = consumer.receive(1);
      }
      report("rpc answered", reply);
      Thread.sleep(PAUSE_MS);
    }
    report("rpc stopped", 0);
  }

  private static void transact(Session session) throws JMSException, InterruptedException {
    MessageProducer ring = session.createProducer(queue(session, "tx-ring"));
    MessageProducer output = session.createProducer(queue(session, "tx"));
    for (int number = 0; number < CIRCULATING; number++) {
      ring.send(session.createTextMessage(body(number)));
    }
    session.commit();
    MessageConsumer consumer = session.createConsumer(ring.getDestination());
    for (int retired = 0; retired < CIRCULATING; ) {
      int number = report("tx taken", consumer.receive());
      output.send(session.createTextMessage(body(number)));
      Thread.sleep(PAUSE_MS);
      if (stopping) {
        retired++;
      } else {
        ring.send(session.createTextMessage(body(number + CIRCULATING)));
      }
      session.commit();
      report("tx committed", number);
      // This also releases the prefetched messages, which must return in order and unflagged.
      if (number % 4 == 3) {
        output.send(session.createTextMessage(body(-number)));
        session.rollback();
        report("tx rolled-back", number);
      }
    }
    report("tx stopped", 0);
  }

  private static void start(Session session, Role role) {
    new Thread(() -> play(session, role)).start();
  }

  private static void play(Session session, Role role) {
    try {
      role.play(session);
    } catch (JMSException | InterruptedException | RuntimeException error) {
      fail(error);
    }
  }

  private static void fail(Exception error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }

  private static Queue queue(Session session, String name) throws JMSException {
    return session.createQueue("qpid-jms." + name);
  }

  private static String body(int number) {
    return number + " ".repeat(number % 100 == 99 ? 200_000 : 100);
  }

  private static void report(String stage, int number) {
    System.out.println(stage + " " + number + " false");
  }

  private static int report(String stage, Message message) throws JMSException {
    String text = message.getBody(String.class);
    int number = Integer.parseInt(text.strip());
    if (!text.equals(body(number))) {
      throw new JMSException("the body of message " + number + " is damaged");
    }
    System.out.println(stage + " " + number + " " + message.getJMSRedelivered());
    return number;
  }
}
