import jakarta.jms.Connection;
import jakarta.jms.DeliveryMode;
import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.QueueBrowser;
import jakarta.jms.Session;
import jakarta.jms.Topic;
import java.util.ArrayList;
import java.util.Enumeration;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.stream.IntStream;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.apache.qpid.jms.JmsOperationTimedOutException;
import org.apache.qpid.jms.policy.JmsDefaultPrefetchPolicy;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;

/** One test's connection, destinations and assertions. */
abstract class JmsFixture {
  static final long TIMEOUT_MS = 15_000;

  /** The client ID of {@link #connection}, and part of the destinations' names. */
  final String id = UUID.randomUUID().toString();
  JmsConnectionFactory factory;
  Connection connection;
  Session session;
  Queue queue;
  Topic topic;
  private final List<Connection> connections = new ArrayList<>();

  interface Action {
    void run() throws JMSException;
  }

  @BeforeEach
  final void setUp() throws JMSException {
    open(System.getProperty("broker.url"));
  }

  @AfterEach
  final void tearDown() throws JMSException {
    close();
  }

  void open(String url) throws JMSException {
    factory = new JmsConnectionFactory("guest", "guest", url);
    // Otherwise the client would hide an expired message that the broker delivers, and never send an invalid selector.
    factory.setLocalMessageExpiry(false);
    factory.setValidateSelector(false);
    factory.setRequestTimeout(TIMEOUT_MS);
    factory.setSendTimeout(TIMEOUT_MS);
    reconnect();
    queue = session.createQueue("queue-" + id);
    topic = session.createTopic("topic-" + id);
  }

  void close() throws JMSException {
    for (Connection each : connections) {
      each.close();
    }
  }

  /** Closes all connections, and replaces {@link #connection} and {@link #session}. */
  void reconnect() throws JMSException {
    close();
    connection = connect(id);
    session = connection.createSession();
  }

  Connection connect(String clientId) throws JMSException {
    Connection opened = factory.createConnection();
    connections.add(opened);
    if (clientId != null) {
      opened.setClientID(clientId);
    }
    opened.start();
    return opened;
  }

  /** A session on a new connection without a client ID. */
  Session otherSession() throws JMSException {
    return connect(null).createSession();
  }

  /** Consumers of later connections ask for one message at a time. */
  void disablePrefetch() {
    ((JmsDefaultPrefetchPolicy) factory.getPrefetchPolicy()).setAll(0);
  }

  void send(Destination destination, String... bodies) throws JMSException {
    send(session, destination, bodies);
  }

  void send(Session sender, Destination destination, String... bodies) throws JMSException {
    try (MessageProducer producer = sender.createProducer(destination)) {
      for (String body : bodies) {
        producer.send(text(body));
      }
    }
  }

  /** Each body ends with its priority. */
  void sendWithPriorities(Destination destination, String... bodies) throws JMSException {
    try (MessageProducer producer = session.createProducer(destination)) {
      for (String body : bodies) {
        producer.send(text(body), DeliveryMode.PERSISTENT, body.charAt(body.length() - 1) - '0', 0);
      }
    }
  }

  void sendDelayed(Session sender, Destination destination, String body, long delayMs) throws JMSException {
    try (MessageProducer producer = sender.createProducer(destination)) {
      producer.setDeliveryDelay(delayMs);
      producer.send(text(body));
    }
  }

  /** The property "kind" is the body's first letter. */
  Message text(String body) throws JMSException {
    Message message = session.createTextMessage(body);
    message.setStringProperty("kind", body.substring(0, 1));
    return message;
  }

  static Message receive(MessageConsumer consumer) throws JMSException {
    long deadline = System.currentTimeMillis() + TIMEOUT_MS;
    Message message = consumer.receive(TIMEOUT_MS);
    // The client drains the link at the timeout, which would hide that the broker had not sent the message by itself.
    check(message != null && System.currentTimeMillis() < deadline, "no message arrived in time");
    return message;
  }

  /** The body, followed by the delivery count of a redelivery, as in "a#2". */
  static String describe(Message message) throws JMSException {
    if (message == null) {
      return "none";
    }
    return message.getBody(String.class) + (message.getJMSRedelivered() ? "#" + message.getIntProperty("JMSXDeliveryCount") : "");
  }

  /** "none" needs no wait, because receiveNoWait asks the broker to drain the link. */
  static void expect(MessageConsumer consumer, String... descriptions) throws JMSException {
    for (String expected : descriptions) {
      equal(expected, describe(expected.equals("none") ? consumer.receiveNoWait() : receive(consumer)));
    }
  }

  /**
   * Expects just this message, as a redelivery. A closing session returns its messages while its links are still attached, so
   * the broker may deliver and count them once more.
   */
  static void expectReturned(MessageConsumer consumer, String body) throws JMSException {
    String found = describe(receive(consumer));
    check(List.of(body + "#2", body + "#3").contains(found), "expected a redelivery of " + body + ", found " + found);
    expect(consumer, "none");
  }

  static void expectDelayed(MessageConsumer consumer, String description) throws JMSException {
    Message message = receive(consumer);
    equal(description, describe(message));
    check(message.getJMSDeliveryTime() > message.getJMSTimestamp(), "the delivery time is missing");
    long earlyMs = message.getJMSDeliveryTime() - System.currentTimeMillis();
    check(earlyMs <= 0, "delivered early by " + earlyMs + " ms");
  }

  static List<String> drain(MessageConsumer consumer) throws JMSException {
    List<String> found = new ArrayList<>();
    for (Message message; (message = consumer.receiveNoWait()) != null;) {
      found.add(describe(message));
    }
    return found;
  }

  List<String> browse(String selector) throws JMSException {
    try (QueueBrowser browser = session.createBrowser(queue, selector)) {
      return bodies(browser.getEnumeration());
    }
  }

  static List<String> bodies(Enumeration<?> messages) throws JMSException {
    List<String> found = new ArrayList<>();
    while (messages.hasMoreElements()) {
      found.add(((Message) messages.nextElement()).getBody(String.class));
    }
    return found;
  }

  /** Sends "PREFIX0", "PREFIX1" and so on to the queue in one transaction, and returns these bodies. */
  List<String> fill(String prefix, int count) throws JMSException {
    String[] bodies = IntStream.range(0, count).mapToObj(number -> prefix + number).toArray(String[]::new);
    try (Session own = connection.createSession(Session.SESSION_TRANSACTED)) {
      send(own, queue, bodies);
      own.commit();
    }
    return List.of(bodies);
  }

  static void refused(Class<? extends JMSException> expected, Action action) throws JMSException {
    try {
      action.run();
    } catch (JMSException error) {
      if (expected.isInstance(error) && !(error instanceof JmsOperationTimedOutException)) {
        return;
      }
      throw error;
    }
    throw new AssertionError("not refused");
  }

  static void equal(Object expected, Object found) {
    check(Objects.deepEquals(expected, found), "expected " + expected + ", found " + found);
  }

  static void check(boolean condition, String failure) {
    if (!condition) {
      throw new AssertionError(failure);
    }
  }
}
