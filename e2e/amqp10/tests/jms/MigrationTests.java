import jakarta.jms.DeliveryMode;
import jakarta.jms.InvalidClientIDException;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Behaviour that JMS leaves to the broker, or that Understudy lacks. Only the comparison runs these; they expect what Artemis does. */
final class MigrationTests extends JmsFixture {
  @Test
  void clientIdsAreUnique() throws JMSException {
    refused(InvalidClientIDException.class, () -> connect(id));
  }

  @Test
  void aMessageGroupStaysWithOneConsumer() throws JMSException {
    disablePrefetch();
    for (String body : List.of("a", "b")) {
      Message message = text(body);
      message.setStringProperty("JMSXGroupID", "group");
      session.createProducer(queue).send(message);
    }
    expect(otherSession().createConsumer(queue), "a");
    expect(otherSession().createConsumer(queue), "none");
  }

  @Test
  void deliveryEndsAfterTenAttempts() throws JMSException {
    send(queue, "a");
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    MessageConsumer consumer = own.createConsumer(queue);
    for (int attempt = 0; attempt < 10; attempt++) {
      receive(consumer);
      own.rollback();
    }
    expect(consumer, "none");
  }

  @Test
  void aDelayedMessageSkipsLaterSubscribers() throws JMSException {
    MessageConsumer early = session.createConsumer(topic);
    sendDelayed(session, topic, "a", 3000);
    MessageConsumer late = session.createConsumer(topic);
    expectDelayed(early, "a");
    expect(late, "none");
  }

  @Test
  void theTimeToLiveIncludesTheDelay() throws JMSException {
    MessageConsumer consumer = session.createConsumer(queue);
    MessageProducer producer = session.createProducer(queue);
    producer.setDeliveryDelay(3000);
    producer.send(text("expired"), DeliveryMode.PERSISTENT, 4, 2000);
    sendDelayed(session, queue, "lasting", 3500);
    expect(consumer, "lasting", "none");
  }

  @Test
  void topicsHaveWildcards() throws JMSException {
    MessageConsumer one = session.createConsumer(session.createTopic(id + ".*"));
    MessageConsumer any = session.createConsumer(session.createTopic(id + ".#"));
    send(session.createTopic(id + ".x.y"), "a");
    send(session.createTopic(id + ".x"), "b");
    expect(one, "b", "none");
    expect(any, "a", "b", "none");
  }

  @Test
  void aQualifiedNameRefersToItsQueue() throws JMSException {
    send(queue, "a");
    equal(List.of("a"), drain(session.createConsumer(session.createQueue(queue.getQueueName() + "::" + queue.getQueueName()))));
  }

  @Test
  void aDuplicateIdSuppressesAMessage() throws JMSException {
    for (String body : List.of("a", "b")) {
      Message message = text(body);
      message.setStringProperty("_AMQ_DUPL_ID", id);
      session.createProducer(queue).send(message);
    }
    expect(session.createConsumer(queue), "a", "none");
  }
}
