import jakarta.jms.Connection;
import jakarta.jms.DeliveryMode;
import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.jms.Topic;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.apache.qpid.jms.JmsConnectionFactory;

/** JMS behaviour with Qpid JMS. The argument is the broker's URL. */
final class JmsTests {
  private final Connection connection;
  private final Session session;
  private final Queue queue;
  private final Topic topic;

  private interface Test {
    void run(JmsTests tests) throws Exception;
  }

  private JmsTests(Connection connection) throws JMSException {
    this.connection = connection;
    session = connection.createSession();
    queue = session.createQueue(UUID.randomUUID().toString());
    topic = session.createTopic(UUID.randomUUID().toString());
    connection.start();
  }

  public static void main(String[] arguments) throws Exception {
    List<Test> tests = List.of(JmsTests::prefetchedMessagesAreNotRedelivered, JmsTests::unacknowledgedMessagesReturn,
        JmsTests::transactionsCommitAndRollBack, JmsTests::topicsReachCurrentSubscribers, JmsTests::temporaryQueuesCarryReplies,
        JmsTests::messagesExpire, JmsTests::unsupportedFeaturesAreRefused);
    JmsConnectionFactory factory = new JmsConnectionFactory(arguments[0]);
    // Otherwise the client would hide an expired message that the broker delivers.
    factory.setLocalMessageExpiry(false);
    for (Test test : tests) {
      try (Connection connection = factory.createConnection("guest", "guest")) {
        test.run(new JmsTests(connection));
      }
    }
  }

  private void prefetchedMessagesAreNotRedelivered() throws JMSException {
    send(session, queue, "a", "b", "c");
    for (String expected : List.of("a 1", "b 1", "c 1", "none")) {
      try (Session own = connection.createSession(); MessageConsumer consumer = own.createConsumer(queue)) {
        expect(consumer, expected);
      }
    }
  }

  private void unacknowledgedMessagesReturn() throws JMSException {
    send(session, queue, "a", "b");
    try (Session own = connection.createSession(Session.CLIENT_ACKNOWLEDGE)) {
      MessageConsumer consumer = own.createConsumer(queue);
      consumer.receiveNoWait().acknowledge();
      expect(consumer, "b 1");
    }
    expect(session.createConsumer(queue), "b 2", "none");
  }

  private void transactionsCommitAndRollBack() throws JMSException {
    send(session, queue, "a", "b");
    MessageConsumer output = session.createConsumer(topic);
    try (Session own = connection.createSession(Session.SESSION_TRANSACTED)) {
      MessageConsumer consumer = own.createConsumer(queue);
      expect(consumer, "a 1");
      send(own, topic, "dropped");
      own.rollback();
      expect(consumer, "a 2", "b 1");
      send(own, topic, "kept");
      consumer.close();
      expect(output, "none");
      own.commit();
    }
    expect(output, "kept 1", "none");
    expect(session.createConsumer(queue), "none");
  }

  private void topicsReachCurrentSubscribers() throws JMSException {
    send(session, topic, "early");
    List<MessageConsumer> subscribers = List.of(session.createConsumer(topic), session.createConsumer(topic));
    session.createProducer(null).send(topic, session.createTextMessage("a"));
    for (MessageConsumer subscriber : subscribers) {
      expect(subscriber, "a 1", "none");
    }
  }

  private void temporaryQueuesCarryReplies() throws JMSException {
    Queue replies = session.createTemporaryQueue();
    Message request = session.createMessage();
    request.setJMSReplyTo(replies);
    session.createProducer(queue).send(request);
    send(session, session.createConsumer(queue).receiveNoWait().getJMSReplyTo(), "reply");
    expect(session.createConsumer(replies), "reply 1");
  }

  private void messagesExpire() throws Exception {
    session.createProducer(queue).send(session.createTextMessage("old"), DeliveryMode.PERSISTENT, 4, 1);
    send(session, queue, "new");
    Thread.sleep(10);
    expect(session.createConsumer(queue), "new 1");
  }

  private void unsupportedFeaturesAreRefused() throws Exception {
    send(session, queue, "a");
    List<Callable<Object>> attempts = List.of(() -> session.createConsumer(queue, "n = 1"),
        () -> session.createConsumer(topic, null, true), () -> session.createBrowser(queue).getEnumeration(),
        () -> session.createSharedDurableConsumer(topic, "s"), session::createTemporaryTopic);
    for (Callable<Object> attempt : attempts) {
      try {
        throw new AssertionError("not refused: " + attempt.call());
      } catch (JMSException refusal) {
        if (!refusal.getMessage().contains("not support")) {
          throw refusal;
        }
      }
    }
    expect(session.createConsumer(queue), "a 1");
  }

  private static void send(Session session, Destination destination, String... bodies) throws JMSException {
    try (MessageProducer producer = session.createProducer(destination)) {
      for (String body : bodies) {
        producer.send(session.createTextMessage(body));
      }
    }
  }

  /** Each message is described by its body and its delivery count. Receiving without a wait drains the link. */
  private static void expect(MessageConsumer consumer, String... descriptions) throws JMSException {
    for (String expected : descriptions) {
      Message message = consumer.receiveNoWait();
      String found = message == null ? "none" : message.getBody(String.class) + " " + message.getIntProperty("JMSXDeliveryCount");
      if (!Objects.equals(found, expected)) {
        throw new AssertionError("expected " + expected + ", found " + found);
      }
    }
  }
}
