import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;

/** A transacted session, and assertions for the back-off that jms.py configures. A delay's only upper bound is the timeout. */
abstract class RetryFixture extends JmsFixture {
  /** The delay after each failed attempt but the last. */
  private static final List<Long> DELAYS_MS = List.of(1000L, 3000L, 5000L, 5000L);
  static final int ATTEMPTS = DELAYS_MS.size() + 1;

  Session transacted;

  @BeforeEach
  final void openTransacted() throws JMSException {
    transacted = connection.createSession(Session.SESSION_TRANSACTED);
  }

  /** The earliest time for the redelivery of a message whose attempt with this number fails next. */
  static long dueAfter(int attempt) {
    return System.currentTimeMillis() + DELAYS_MS.get(attempt - 1);
  }

  /** Fails the attempt with this number, and returns the earliest time for the next. */
  long rollBack(int attempt) throws JMSException {
    long due = dueAfter(attempt);
    transacted.rollback();
    return due;
  }

  static Message receiveAfter(long due, MessageConsumer consumer) throws JMSException {
    Message message = receive(consumer);
    check(System.currentTimeMillis() >= due, describe(message) + " arrived during the delay");
    return message;
  }

  /** Rolls back all earlier attempts at a new message, and checks each delay and delivery count. */
  Message receiveAttempt(int wanted, MessageConsumer consumer, String body) throws JMSException {
    Message message = receive(consumer);
    equal(body, describe(message));
    for (int attempt = 1; attempt < wanted; attempt++) {
      message = receiveAfter(rollBack(attempt), consumer);
      equal(body + "#" + (attempt + 1), describe(message));
    }
    return message;
  }

  /** Declares the dead-letter queue, which all tests share, and selects the messages whose correlation ID is {@link #id}. */
  MessageConsumer deadLetters() throws JMSException {
    return session.createConsumer(session.createQueue("DLQ"), "JMSCorrelationID = '" + id + "'");
  }
}
