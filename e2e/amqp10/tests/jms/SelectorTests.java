import jakarta.jms.DeliveryMode;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Selectors on queues and topics. The tables refer to the message of {@link #sample}. */
final class SelectorTests extends JmsFixture {
  private static final List<String> TRUE = List.of(
      "TRUE", "yes", "no = FALSE", "NOT no", "yes OR no AND no", "not no aNd yes",
      "i = 7", "i <> 8", "i > 6 AND i >= 7 AND i < 8 AND i <= 7", "i = 7.0", "tiny = -3", "small = 300",
      "big = 9007199254740993", "big > -9223372036854775808", "f = 1.5", "d = 25E-1", "d > .5", "i = 7.",
      "i = 7L", "small = 0x12C", "small = 0454", "f = 1.5f",
      "i + 2 * 3 = 13", "(i + 2) * 3 = 27", "i - 2 - 1 = 4", "-i = -7", "i / 2 = 3", "i / 2.0 = 3.5", "f + d = 4",
      "i BETWEEN 7 AND 8", "i NOT BETWEEN 8 AND 9", "d BETWEEN f AND i AND yes",
      "word = 'lose'", "word <> 'Lose'", "quote = 'it''s'", "word IN ('win', 'lose')", "word NOT IN ('win')",
      "word LIKE 'l_se'", "word LIKE '%lo%se%'", "word NOT LIKE 'l_e'", "mark LIKE '!_a!%' ESCAPE '!'",
      "mark LIKE '\\_%' ESCAPE '\\'", "accent LIKE 'caf_'", "lines LIKE 'a%b'", "$under_score = 1",
      "missing IS NULL", "word IS NOT NULL", "WORD IS NULL", "missing = 1 OR yes", "NOT (missing = 1 AND no)",
      "JMSPriority = 6", "JMSDeliveryMode = 'PERSISTENT'", "JMSType = 'order'", "JMSCorrelationID = 'request-1'",
      "JMSMessageID LIKE 'ID:%'", "JMSTimestamp > 1000000000000", "JMSXGroupID = 'group'", "JMSXGroupSeq = 2");
  private static final List<String> FALSE_OR_UNKNOWN = List.of(
      "FALSE", "no", "(yes OR no) AND no", "i = 8", "i > 7", "big = 9007199254740992", "i BETWEEN 8 AND 6",
      "word = 'Lose'", "word IN ('win')", "word LIKE 'los'", "word LIKE 'l.se'", "word LIKE '!_ose' ESCAPE '!'",
      "digits = 7", "digits > 1", "i = '7'", "yes = 1", "word IS NULL",
      "missing", "NOT missing", "missing = 1", "missing <> 1", "NOT (missing = 1)", "missing = absent", "missing + 1 > 0",
      "missing NOT IN ('a')", "missing NOT LIKE 'a'", "missing NOT BETWEEN 1 AND 2", "NOT (missing > 1 OR no)",
      "JMSPriority = 4", "JMSDeliveryMode = 'NON_PERSISTENT'", "JMSType IS NULL");
  private static final List<String> INVALID = List.of(
      "i =", "i == 7", "(i = 7", "word = 'lose", "i BETWEEN 1", "word IN ()", "word LIKE 1", "and = 1", "i = 7 7",
      "word LIKE 'a' ESCAPE 'ab'");

  /** The rows share one session, which is not thread-safe. */
  @TestFactory
  @Execution(ExecutionMode.SAME_THREAD)
  Stream<DynamicTest> table() throws JMSException {
    MessageProducer producer = session.createProducer(null);
    producer.setPriority(6);
    producer.send(queue, sample());
    return DynamicTest.stream(Stream.concat(TRUE.stream(), FALSE_OR_UNKNOWN.stream()), String::valueOf, selector -> {
      try (MessageConsumer subscriber = session.createConsumer(topic, selector)) {
        producer.send(topic, sample());
        int expected = TRUE.contains(selector) ? 1 : 0;
        int browsed = browse(selector).size();
        int delivered = drain(subscriber).size();
        check(browsed == expected && delivered == expected, "selected " + browsed + " from the queue, " + delivered + " from the topic");
      }
    });
  }

  @TestFactory
  @Execution(ExecutionMode.SAME_THREAD)
  Stream<DynamicTest> invalid() {
    return DynamicTest.stream(INVALID.stream(), String::valueOf, selector -> {
      // Qpid JMS throws InvalidSelectorException only from its own check, which the fixture disables.
      refused(JMSException.class, () -> session.createConsumer(queue, selector));
      refused(JMSException.class, () -> session.createConsumer(topic, selector));
      session.createConsumer(queue, "i = 7").close();
    });
  }

  @Test
  void skippedMessagesStayInOrder() throws JMSException {
    send(queue, "b1", "a1", "b2");
    MessageConsumer selected = session.createConsumer(queue, "kind = 'a'");
    expect(selected, "a1", "none");
    send(queue, "b3", "a2");
    expect(selected, "a2", "none");
    expect(session.createConsumer(queue), "b1", "b2", "b3", "none");
  }

  @Test
  void aMatchIsFoundBehindABacklog() throws JMSException {
    fill("b", 1500);
    send(queue, "a");
    expect(session.createConsumer(queue, "kind = 'a'"), "a", "none");
  }

  @Test
  void aReturnedMessageIsSelected() throws JMSException {
    send(queue, "a1", "b", "a2");
    disablePrefetch();
    Session holder = connect(null).createSession(Session.SESSION_TRANSACTED);
    expect(holder.createConsumer(queue, "kind = 'a'"), "a1");
    MessageConsumer selected = session.createConsumer(queue, "kind = 'a'");
    expect(selected, "a2", "none");
    holder.rollback();
    expect(selected, "a1#2", "none");
  }

  @Test
  void aReplyIsSelectedByTheIdOfItsRequest() throws JMSException {
    MessageProducer producer = session.createProducer(queue);
    Message request = text("request");
    producer.send(request);
    Message reply = text("reply");
    reply.setJMSCorrelationID(request.getJMSMessageID());
    producer.send(reply);
    expect(session.createConsumer(queue, "JMSCorrelationID = '" + request.getJMSMessageID() + "'"), "reply", "none");
    expect(session.createConsumer(queue, "JMSMessageID = '" + request.getJMSMessageID() + "'"), "request", "none");
  }

  /** Qpid JMS omits the header section of such a message. */
  @Test
  void headerFieldsHaveDefaults() throws JMSException {
    session.createProducer(queue).send(text("a"), DeliveryMode.NON_PERSISTENT, 4, 0);
    expect(session.createConsumer(queue, "JMSPriority = 4 AND JMSDeliveryMode = 'NON_PERSISTENT' AND JMSType IS NULL"), "a");
  }

  private Message sample() throws JMSException {
    Message message = text("sample");
    var numbers = Map.of("tiny", (byte) -3, "small", (short) 300, "i", 7, "big", 9007199254740993L, "f", 1.5f, "d", 2.5);
    var strings = Map.of("word", "lose", "quote", "it's", "mark", "_a%", "digits", "7", "accent", "caf\u00e9", "lines", "a\nb");
    var others = Map.of("yes", true, "no", false, "$under_score", 1, "JMSXGroupID", "group", "JMSXGroupSeq", 2);
    for (var properties : List.of(numbers, strings, others)) {
      for (var property : properties.entrySet()) {
        message.setObjectProperty(property.getKey(), property.getValue());
      }
    }
    message.setJMSType("order");
    message.setJMSCorrelationID("request-1");
    return message;
  }
}
