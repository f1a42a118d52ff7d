import jakarta.jms.InvalidDestinationException;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import jakarta.jms.Topic;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Durable, shared and shared durable subscriptions. */
final class SubscriptionTests extends JmsFixture {
  private interface Subscribe {
    MessageConsumer on(Session session) throws JMSException;
  }

  @Test
  void aDurableSubscriptionCollectsWhileDisconnected() throws JMSException {
    session.createDurableConsumer(topic, "s", "kind = 'a'", false);
    reconnect();
    send(topic, "a1", "b", "a2");
    expect(session.createDurableConsumer(topic, "s", "kind = 'a'", false), "a1", "a2", "none");
  }

  @Test
  void aDurableSubscriptionKeepsUnacknowledgedMessages() throws JMSException {
    MessageConsumer consumer = connection.createSession(Session.CLIENT_ACKNOWLEDGE).createDurableConsumer(topic, "s");
    send(topic, "a", "b");
    receive(consumer).acknowledge();
    expect(consumer, "b");
    reconnect();
    expectReturned(session.createDurableConsumer(topic, "s"), "b");
  }

  @Test
  void theClientIdAndNameIdentifyASubscription() throws JMSException {
    List<MessageConsumer> consumers = List.of(session.createDurableConsumer(topic, "s"),
        connect("other-" + id).createSession().createDurableConsumer(topic, "s"), session.createDurableConsumer(topic, "n".repeat(128)),
        session.createSharedDurableConsumer(topic, id), otherSession().createSharedDurableConsumer(topic, id),
        session.createSharedConsumer(topic, id), otherSession().createSharedConsumer(topic, id));
    send(topic, "a");
    for (MessageConsumer consumer : consumers) {
      expect(consumer, "a", "none");
    }
  }

  @Test
  void dotsDoNotMakeNamesAmbiguous() throws JMSException {
    session.createDurableConsumer(topic, "x.s").close();
    send(topic, "a");
    expect(connect(id + ".x").createSession().createDurableConsumer(topic, "s"), "none");
    expect(session.createDurableConsumer(topic, "x.s"), "a");
  }

  @Test
  void unsubscribingDiscardsMessages() throws JMSException {
    session.createDurableConsumer(topic, "s").close();
    send(topic, "a");
    reconnect();
    session.unsubscribe("s");
    refused(InvalidDestinationException.class, () -> session.unsubscribe("s"));
    send(topic, "b");
    expect(session.createDurableConsumer(topic, "s"), "none");
  }

  @Test
  void aSharedDurableSubscriptionCanBeUnsubscribed() throws JMSException {
    for (Session own : List.of(session, otherSession())) {
      own.createSharedDurableConsumer(topic, id).close();
      send(topic, "a");
      own.unsubscribe(id);
      expect(own.createSharedDurableConsumer(topic, id), "none");
    }
  }

  @Test
  void anUnsharedSubscriptionHasOneConsumer() throws JMSException {
    MessageConsumer consumer = session.createDurableConsumer(topic, "s");
    // Qpid JMS refuses this itself on one connection. The broker may refuse the client ID or the consumer.
    refused(JMSException.class, () -> connect(id).createSession().createDurableConsumer(topic, "s"));
    send(topic, "a");
    expect(consumer, "a", "none");
  }

  @Test
  void aSubscriptionInUseCannotBeUnsubscribed() throws JMSException {
    MessageConsumer consumer = otherSession().createSharedDurableConsumer(topic, id);
    Session other = otherSession();
    refused(JMSException.class, () -> other.unsubscribe(id));
    send(topic, "a");
    expect(consumer, "a", "none");
  }

  @Test
  void aSharedDurableSubscriptionInUseCannotChange() throws JMSException {
    expectNoChange(own -> own.createSharedDurableConsumer(topic, id), own -> own.createSharedDurableConsumer(topic, id, "kind = 'b'"));
  }

  @Test
  void aSharedSubscriptionInUseCannotChange() throws JMSException {
    expectNoChange(own -> own.createSharedConsumer(topic, id), own -> own.createSharedConsumer(topic, id, "kind = 'b'"));
  }

  @Test
  void aChangedSelectorReplacesTheSubscription() throws JMSException {
    session.createDurableConsumer(topic, "s", "kind <> 'b'", false).close();
    otherSession().createSharedDurableConsumer(topic, id).close();
    send(topic, "old");
    List<MessageConsumer> consumers = List.of(session.createDurableConsumer(topic, "s", "kind <> 'a'", false),
        otherSession().createSharedDurableConsumer(topic, id, "kind <> 'a'"));
    send(topic, "a", "b");
    for (MessageConsumer consumer : consumers) {
      expect(consumer, "b", "none");
    }
  }

  @Test
  void aChangedTopicReplacesTheSubscription() throws JMSException {
    Topic next = session.createTopic("next-" + id);
    session.createDurableConsumer(topic, "s").close();
    send(topic, "old");
    MessageConsumer consumer = session.createDurableConsumer(next, "s");
    send(topic, "a");
    send(next, "b");
    expect(consumer, "b", "none");
  }

  @Test
  void aChangedNoLocalReplacesTheSubscription() throws JMSException {
    session.createDurableConsumer(topic, "s", null, true).close();
    send(otherSession(), topic, "old");
    MessageConsumer consumer = session.createDurableConsumer(topic, "s");
    send(topic, "local");
    expect(consumer, "local", "none");
  }

  @Test
  void durableNoLocalAppliesToTheClientId() throws JMSException {
    session.createDurableConsumer(topic, "s", null, true);
    reconnect();
    send(topic, "local");
    send(otherSession(), topic, "remote");
    expect(session.createDurableConsumer(topic, "s", null, true), "remote", "none");
  }

  @Test
  void aSharedSubscriptionEndsWithItsLastConsumer() throws JMSException {
    expect(shareAndReturn(own -> own.createSharedConsumer(topic, id, "kind = 'a'")), "none");
  }

  @Test
  void aSharedDurableSubscriptionOutlivesItsConsumers() throws JMSException {
    expect(shareAndReturn(own -> own.createSharedDurableConsumer(topic, id, "kind = 'a'")), "a4", "none");
  }

  /** Three consumers on two connections each take a message and close. Returns a fourth. */
  private MessageConsumer shareAndReturn(Subscribe subscribe) throws JMSException {
    disablePrefetch();
    Session own = otherSession();
    List<MessageConsumer> consumers = List.of(subscribe.on(otherSession()), subscribe.on(own), subscribe.on(own));
    send(topic, "a1", "b", "a2", "a3", "a4");
    int number = 0;
    for (MessageConsumer consumer : consumers) {
      expect(consumer, "a" + ++number);
      consumer.close();
    }
    return subscribe.on(own);
  }

  private void expectNoChange(Subscribe original, Subscribe changed) throws JMSException {
    MessageConsumer consumer = original.on(otherSession());
    Session other = otherSession();
    refused(JMSException.class, () -> changed.on(other));
    send(topic, "a");
    expect(consumer, "a", "none");
  }
}
