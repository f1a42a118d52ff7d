import jakarta.jms.Connection;
import jakarta.jms.Destination;
import jakarta.jms.InvalidDestinationException;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.jms.TemporaryQueue;
import jakarta.jms.TemporaryTopic;
import jakarta.jms.Topic;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Queues, topics, no-local and temporary destinations. */
final class DestinationTests extends JmsFixture {
  @Test
  void queuesKeepMessagesInOrder() throws JMSException {
    send(queue, "a", "b", "c");
    reconnect();
    equal(List.of("a", "b", "c"), drain(session.createConsumer(queue)));
  }

  @Test
  void consumersOfAQueueCompete() throws JMSException {
    disablePrefetch();
    MessageConsumer first = otherSession().createConsumer(queue);
    MessageConsumer second = otherSession().createConsumer(queue);
    send(queue, "a", "b", "c");
    expect(first, "a");
    expect(second, "b");
    expect(first, "c", "none");
    expect(second, "none");
  }

  @Test
  void anAnonymousProducerReachesNewDestinations() throws JMSException {
    MessageProducer producer = session.createProducer(null);
    producer.send(queue, text("a"));
    producer.send(topic, text("b"));
    expect(session.createConsumer(queue), "a", "none");
    expect(session.createConsumer(topic), "none");
  }

  @Test
  void topicsReachCurrentSubscribers() throws JMSException {
    send(topic, "early");
    List<MessageConsumer> subscribers = List.of(session.createConsumer(topic), otherSession().createConsumer(topic));
    session.createProducer(null).send(topic, text("a"));
    for (MessageConsumer subscriber : subscribers) {
      expect(subscriber, "a", "none");
    }
  }

  @Test
  void noLocalAppliesToTheWholeConnection() throws JMSException {
    MessageConsumer remote = session.createConsumer(topic, null, true);
    MessageConsumer selected = session.createConsumer(topic, "kind = 'a'", true);
    MessageConsumer all = session.createConsumer(topic);
    send(connection.createSession(), topic, "a-local");
    send(otherSession(), topic, "a", "b");
    expect(remote, "a", "b", "none");
    expect(selected, "a", "none");
    expect(all, "a-local", "a", "b", "none");
  }

  @Test
  void noLocalAppliesToTransactionsAndAnonymousProducers() throws JMSException {
    MessageConsumer remote = session.createConsumer(topic, null, true);
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    send(own, topic, "transacted");
    own.commit();
    session.createProducer(null).send(topic, text("anonymous"));
    send(otherSession(), topic, "a");
    expect(remote, "a", "none");
  }

  @Test
  void noLocalAppliesToEachAlternativeOfASelector() throws JMSException {
    MessageConsumer remote = session.createConsumer(topic, "kind = 'a' OR kind = 'b'", true);
    send(topic, "a-local", "b-local");
    send(otherSession(), topic, "a");
    expect(remote, "a", "none");
  }

  @Test
  void aForwardedMessageIsNotLocal() throws JMSException {
    Session other = otherSession();
    MessageConsumer remote = session.createConsumer(topic, null, true);
    MessageConsumer forwarder = other.createConsumer(topic, null, true);
    send(topic, "a");
    other.createProducer(topic).send(receive(forwarder));
    expect(remote, "a", "none");
    expect(forwarder, "none");
  }

  @Test
  void temporaryDestinationsCarryReplies() throws JMSException {
    Session server = otherSession();
    MessageConsumer requests = server.createConsumer(queue);
    for (Destination replies : List.of(session.createTemporaryQueue(), session.createTemporaryTopic())) {
      MessageConsumer consumer = session.createConsumer(replies);
      Message request = text("request");
      request.setJMSReplyTo(replies);
      session.createProducer(queue).send(request);
      Destination replyTo = receive(requests).getJMSReplyTo();
      equal(replies, replyTo);
      send(server, replyTo, "a");
      server.createProducer(null).send(replyTo, text("b"));
      expect(consumer, "a", "b", "none");
    }
  }

  @Test
  void aTemporaryQueueOutlivesItsSessionAndConsumers() throws JMSException {
    Session own = connection.createSession();
    Queue temporary = own.createTemporaryQueue();
    own.createConsumer(temporary).close();
    own.close();
    send(temporary, "a", "b");
    expect(session.createConsumer(temporary, "kind = 'b'"), "b", "none");
    expect(session.createConsumer(temporary), "a", "none");
  }

  @Test
  void aTemporaryTopicCopiesToCurrentSubscribers() throws JMSException {
    Topic temporary = session.createTemporaryTopic();
    send(temporary, "early");
    MessageConsumer all = session.createConsumer(temporary);
    MessageConsumer selected = session.createConsumer(temporary, "kind = 'b'");
    MessageConsumer unrelated = session.createConsumer(session.createTemporaryTopic());
    send(temporary, "a", "b");
    expect(all, "a", "b", "none");
    expect(selected, "b", "none");
    expect(unrelated, "none");
  }

  @Test
  void aDeletedTemporaryQueueIsInvalid() throws JMSException {
    TemporaryQueue temporary = session.createTemporaryQueue();
    expectDeletion(temporary, temporary::delete);
  }

  @Test
  void aDeletedTemporaryTopicIsInvalid() throws JMSException {
    TemporaryTopic temporary = session.createTemporaryTopic();
    expectDeletion(temporary, temporary::delete);
  }

  @Test
  void aTemporaryQueueEndsWithItsConnection() throws JMSException {
    Connection owner = connect(null);
    expectDeletion(owner.createSession().createTemporaryQueue(), owner::close);
  }

  @Test
  void aTemporaryTopicEndsWithItsConnection() throws JMSException {
    Connection owner = connect(null);
    expectDeletion(owner.createSession().createTemporaryTopic(), owner::close);
  }

  /** Uses a received copy of the destination, so that only the broker knows of the deletion. */
  private void expectDeletion(Destination temporary, Action delete) throws JMSException {
    Message request = text("request");
    request.setJMSReplyTo(temporary);
    session.createProducer(queue).send(request);
    Session server = otherSession();
    Destination copy = receive(server.createConsumer(queue)).getJMSReplyTo();
    send(server, copy, "a");
    delete.run();
    refused(InvalidDestinationException.class, () -> send(server, copy, "b"));
  }
}
