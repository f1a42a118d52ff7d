import jakarta.jms.DeliveryMode;
import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Priorities, expiry and delivery delay. */
final class SchedulingTests extends JmsFixture {
  private static final long DELAY_MS = 400;

  @Test
  void higherPrioritiesComeFirst() throws JMSException {
    sendWithPriorities(queue, "a0", "b3", "a4", "b4", "a9", "b5", "c4");
    expect(session.createConsumer(queue, "kind = 'a'"), "a9", "a4", "a0", "none");
    expect(session.createConsumer(queue), "b5", "b4", "c4", "b3", "none");
  }

  @Test
  void subscriptionsHavePriorities() throws JMSException {
    session.createDurableConsumer(topic, "s").close();
    sendWithPriorities(topic, "a3", "a4", "a9");
    expect(session.createDurableConsumer(topic, "s"), "a9", "a4", "a3", "none");
  }

  @Test
  void expiredMessagesAreNotDelivered() throws Exception {
    session.createDurableConsumer(topic, "s").close();
    sendAndExpire(queue);
    sendAndExpire(topic);
    expect(session.createConsumer(queue), "lasting", "new", "none");
    expect(session.createDurableConsumer(topic, "s"), "lasting", "new", "none");
  }

  @Test
  void expiredMessagesAreNotSelected() throws Exception {
    sendAndExpire(queue);
    expect(session.createConsumer(queue, "kind <> 'l'"), "new", "none");
  }

  @Test
  void aDelayedMessageDoesNotBlockOthers() throws JMSException {
    for (Destination destination : List.of(queue, topic, session.createTemporaryQueue(), session.createTemporaryTopic())) {
      MessageConsumer consumer = session.createConsumer(destination);
      sendDelayed(session, destination, "later", 3_600_000);
      send(destination, "now");
      sendDelayed(session, destination, "soon", DELAY_MS);
      expect(consumer, "now");
      expectDelayed(consumer, "soon");
      expect(consumer, "none");
    }
  }

  @Test
  void aDelayedMessageOutlivesItsAnonymousProducer() throws JMSException {
    MessageProducer producer = session.createProducer(null);
    producer.setDeliveryDelay(DELAY_MS);
    producer.send(queue, text("a"));
    reconnect();
    expectDelayed(session.createConsumer(queue), "a");
  }

  @Test
  void delayedMessagesAreFiltered() throws JMSException {
    MessageConsumer consumer = session.createConsumer(topic, "kind = 'a'", true);
    Session other = otherSession();
    sendDelayed(session, topic, "a-local", DELAY_MS);
    sendDelayed(other, topic, "b", DELAY_MS);
    sendDelayed(other, topic, "a", DELAY_MS);
    expectDelayed(consumer, "a");
    expect(consumer, "none");
  }

  @Test
  void delayedMessagesAreTransacted() throws JMSException {
    MessageConsumer consumer = session.createConsumer(queue);
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    sendDelayed(own, queue, "dropped", DELAY_MS);
    own.rollback();
    sendDelayed(own, queue, "kept", DELAY_MS);
    own.commit();
    expectDelayed(consumer, "kept");
    expect(consumer, "none");
  }

  private void sendAndExpire(Destination destination) throws Exception {
    MessageProducer producer = session.createProducer(destination);
    producer.send(text("lasting"), DeliveryMode.PERSISTENT, 4, 3_600_000);
    producer.send(text("old"), DeliveryMode.PERSISTENT, 4, 1);
    producer.send(text("new"));
    Thread.sleep(10);
  }
}
