import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Delayed redelivery, with the settings that jms.py gives to queues whose names start with "retried.". */
final class BackOffTests extends RetryFixture {
  @BeforeEach
  void useARetriedQueue() throws JMSException {
    queue = session.createQueue("retried." + id);
  }

  @Test
  void aRollbackDelaysEachConsumedMessage() throws JMSException {
    send(queue, "a", "b");
    MessageConsumer consumer = transacted.createConsumer(queue);
    expect(consumer, "a", "b");
    long due = rollBack(1);
    List<String> found = List.of(describe(receiveAfter(due, consumer)), describe(receive(consumer)));
    equal(List.of("a#2", "b#2"), found.stream().sorted().toList());
    transacted.commit();
    expect(consumer, "none");
  }

  @Test
  void theDelayAppliesToOtherConsumers() throws JMSException {
    send(queue, "a");
    MessageConsumer consumer = transacted.createConsumer(queue);
    expect(consumer, "a");
    MessageConsumer other = otherSession().createConsumer(queue);
    consumer.close();
    equal("a#2", describe(receiveAfter(rollBack(1), other)));
  }

  @Test
  void closingASessionDelaysItsUnacknowledgedMessage() throws JMSException {
    send(queue, "a");
    Session own = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
    expect(own.createConsumer(queue), "a");
    long due = dueAfter(1);
    own.close();
    equal("a#2", describe(receiveAfter(due, session.createConsumer(queue))));
  }

  /** With automatic acknowledgement, Qpid JMS releases the message, and reports no failure. */
  @Test
  void aListenerThatThrowsGetsTheMessageAfterADelay() throws Exception {
    send(queue, "a");
    AtomicLong due = new AtomicLong();
    CompletableFuture<Long> repeated = new CompletableFuture<>();
    session.createConsumer(queue).setMessageListener(message -> {
      if (due.compareAndSet(0, dueAfter(1))) {
        throw new IllegalArgumentException("the first attempt fails");
      }
      repeated.complete(System.currentTimeMillis());
    });
    check(repeated.get(TIMEOUT_MS, TimeUnit.MILLISECONDS) >= due.get(), "a arrived during the delay");
  }

  /** Qpid JMS repeats the message from its own memory, so the broker can neither delay nor count the attempts. */
  @Test
  void recoverHasNoDelayAndNoLimit() throws JMSException {
    send(queue, "a");
    Session own = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
    MessageConsumer consumer = own.createConsumer(queue);
    expect(consumer, "a");
    for (int attempt = 2; attempt <= ATTEMPTS + 1; attempt++) {
      own.recover();
      equal("a#" + attempt, describe(consumer.receiveNoWait()));
    }
    // The control: this queue does delay a message that returns to the broker.
    long due = dueAfter(1);
    own.close();
    equal("a", receiveAfter(due, session.createConsumer(queue)).getBody(String.class));
  }

  /** Linear growth would make the second delay 2 s. */
  @Test
  void theDelayGrowsExponentially() throws JMSException {
    send(queue, "a");
    receiveAttempt(3, transacted.createConsumer(queue), "a");
  }

  /** Without the maximum, the last delay would be 27 s, which exceeds the timeout of a receive. */
  @Test
  void theDelayHasAMaximum() throws JMSException {
    send(queue, "a");
    receiveAttempt(ATTEMPTS, transacted.createConsumer(queue), "a");
  }

  @Test
  void eachMessageHasItsOwnDeliveryCount() throws JMSException {
    send(queue, "a");
    MessageConsumer consumer = transacted.createConsumer(queue);
    equal(3, receiveAttempt(3, consumer, "a").getIntProperty("JMSXDeliveryCount"));
    transacted.commit();
    send(queue, "b");
    equal(1, receive(consumer).getIntProperty("JMSXDeliveryCount"));
    equal("b#2", describe(receiveAfter(rollBack(1), consumer)));
  }

  /** The third delay is long enough for a busy machine. */
  @Test
  void otherMessagesContinueDuringTheDelay() throws JMSException {
    send(queue, "a");
    MessageConsumer consumer = transacted.createConsumer(queue);
    receiveAttempt(3, consumer, "a");
    long due = rollBack(3);
    send(queue, "b", "c");
    expect(consumer, "b", "c");
    transacted.commit();
    equal("a#4", describe(receiveAfter(due, consumer)));
  }

  /** At a rollback, Qpid JMS also releases its prefetched messages, which have not failed. */
  @Test
  void aRollbackDoesNotDelayPrefetchedMessages() throws JMSException {
    send(queue, "a");
    MessageConsumer consumer = transacted.createConsumer(queue);
    receiveAttempt(3, consumer, "a");
    send(queue, "b");
    transacted.rollback();
    send(queue, "c");
    expect(consumer, "b", "c");
  }

  @Test
  void aRollbackDoesNotCountPrefetchedMessages() throws JMSException {
    send(queue, "a", "b");
    MessageConsumer consumer = transacted.createConsumer(queue);
    expect(consumer, "a");
    transacted.rollback();
    List<String> found = List.of(describe(receive(consumer)), describe(receive(consumer)));
    equal(List.of("a#2", "b"), found.stream().sorted().toList());
  }

  @Test
  void theLastAttemptEndsInTheDeadLetterQueue() throws JMSException {
    MessageConsumer deadLetters = deadLetters();
    Message message = text("a");
    message.setJMSCorrelationID(id);
    session.createProducer(queue).send(message);
    MessageConsumer consumer = transacted.createConsumer(queue);
    receiveAttempt(ATTEMPTS, consumer, "a");
    expect(deadLetters, "none");
    transacted.rollback();
    Message dead = receive(deadLetters);
    equal("a", dead.getBody(String.class));
    equal("a", dead.getStringProperty("kind"));
    equal(message.getJMSMessageID(), dead.getJMSMessageID());
    expect(deadLetters, "none");
    expect(consumer, "none");
  }
}
