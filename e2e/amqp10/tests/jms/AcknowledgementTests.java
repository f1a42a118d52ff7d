import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/** Acknowledgement modes and local transactions. */
final class AcknowledgementTests extends JmsFixture {
  /** Session modes that Qpid JMS adds to the specification's. */
  private static final int NO_ACKNOWLEDGE = 100;
  private static final int INDIVIDUAL_ACKNOWLEDGE = 101;

  @Test
  void prefetchedMessagesAreNotRedelivered() throws JMSException {
    send(queue, "a", "b", "c");
    for (String expected : List.of("a", "b", "c", "none")) {
      try (Session own = connection.createSession(); MessageConsumer consumer = own.createConsumer(queue)) {
        expect(consumer, expected);
      }
    }
  }

  @Test
  void aCleanCloseFailsNoPrefetchedMessage() throws JMSException {
    for (String expected : fill("m", 12)) {
      try (JMSContext context = factory.createContext()) {
        equal(expected, describe(context.createConsumer(queue).receive(TIMEOUT_MS)));
      }
    }
  }

  @Test
  void automaticModesRemoveMessages() throws JMSException {
    for (int mode : List.of(Session.AUTO_ACKNOWLEDGE, Session.DUPS_OK_ACKNOWLEDGE, NO_ACKNOWLEDGE)) {
      send(queue, "a", "b");
      expect(connection.createSession(mode).createConsumer(queue), "a", "b", "none");
      reconnect();
    }
    expect(session.createConsumer(queue), "none");
  }

  @Test
  void aClientAcknowledgementCoversAllConsumedMessages() throws JMSException {
    send(queue, "a", "b", "c");
    try (Session own = connection.createSession(Session.CLIENT_ACKNOWLEDGE)) {
      MessageConsumer consumer = own.createConsumer(queue);
      Message first = receive(consumer);
      expect(consumer, "b");
      first.acknowledge();
      expect(consumer, "c");
    }
    expectReturned(session.createConsumer(queue), "c");
  }

  @Test
  void anIndividualAcknowledgementCoversOneMessage() throws JMSException {
    send(queue, "a", "b", "c");
    Session own = connection.createSession(INDIVIDUAL_ACKNOWLEDGE);
    MessageConsumer consumer = own.createConsumer(queue);
    expect(consumer, "a");
    receive(consumer).acknowledge();
    expect(consumer, "c");
    own.close();
    expect(session.createConsumer(queue), "a#2", "c#2", "none");
  }

  @Test
  void recoverRepeatsUnacknowledgedMessages() throws JMSException {
    send(queue, "a", "b");
    Session own = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
    MessageConsumer consumer = own.createConsumer(queue);
    expect(consumer, "a");
    own.recover();
    expect(consumer, "a#2");
    receive(consumer).acknowledge();
    own.close();
    expect(session.createConsumer(queue), "none");
  }

  @Test
  void aListenerThatThrowsGetsTheMessageAgain() throws Exception {
    send(queue, "a");
    AtomicBoolean first = new AtomicBoolean(true);
    CompletableFuture<Message> second = new CompletableFuture<>();
    session.createConsumer(queue).setMessageListener(message -> {
      if (first.getAndSet(false)) {
        throw new IllegalArgumentException("the first attempt fails");
      }
      second.complete(message);
    });
    equal("a", second.get(TIMEOUT_MS, TimeUnit.MILLISECONDS).getBody(String.class));
  }

  @Test
  void transactionsCommitAndRollBack() throws JMSException {
    send(queue, "a");
    MessageConsumer output = session.createConsumer(topic);
    try (Session own = connection.createSession(Session.SESSION_TRANSACTED)) {
      MessageConsumer consumer = own.createConsumer(queue);
      expect(consumer, "a");
      send(own, topic, "dropped");
      own.rollback();
      expect(consumer, "a#2");
      send(own, topic, "kept");
      consumer.close();
      expect(output, "none");
      own.commit();
    }
    expect(output, "kept", "none");
    expect(session.createConsumer(queue), "none");
  }

  @Test
  void aRollbackKeepsTheOrder() throws JMSException {
    send(queue, "a", "b", "c");
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    MessageConsumer consumer = own.createConsumer(queue);
    expect(consumer, "a", "b");
    own.rollback();
    expect(consumer, "a#2", "b#2", "c", "none");
  }

  @Test
  void eachRollbackRaisesTheDeliveryCount() throws JMSException {
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    List<MessageConsumer> consumers = List.of(own.createConsumer(queue), own.createDurableConsumer(topic, "s"), own.createConsumer(topic));
    send(queue, "a");
    send(topic, "a");
    for (String expected : List.of("a", "a#2", "a#3", "a#4")) {
      for (MessageConsumer consumer : consumers) {
        expect(consumer, expected);
      }
      own.rollback();
    }
  }

  @Test
  void closingTheConnectionRollsBack() throws JMSException {
    send(queue, "a");
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    expect(own.createConsumer(queue), "a");
    send(own, queue, "dropped");
    reconnect();
    expectReturned(session.createConsumer(queue), "a");
  }

  @Test
  void sessionsHaveSeparateTransactions() throws JMSException {
    Session first = connection.createSession(Session.SESSION_TRANSACTED);
    Session second = connection.createSession(Session.SESSION_TRANSACTED);
    send(first, queue, "dropped");
    send(second, queue, "kept");
    second.commit();
    first.rollback();
    first.commit();
    expect(session.createConsumer(queue), "kept", "none");
  }
}
