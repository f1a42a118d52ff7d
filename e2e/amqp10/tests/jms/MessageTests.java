import jakarta.jms.BytesMessage;
import jakarta.jms.DeliveryMode;
import jakarta.jms.Destination;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.MapMessage;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.ObjectMessage;
import jakarta.jms.StreamMessage;
import jakarta.jms.TextMessage;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;

/** Message types, header fields and properties. */
final class MessageTests extends JmsFixture {
  private static final List<Object> VALUES = List.of(true, (byte) -1, (short) 2, 3, Long.MIN_VALUE, 1.5f, 2.5, "\u00e9");

  @Test
  void textAndEmptyMessages() throws JMSException {
    for (String body : new String[] {null, "", "\u00e9\ud83d\ude00"}) {
      equal(body, ((TextMessage) roundTrip(session.createTextMessage(body))).getText());
    }
    equal(null, roundTrip(session.createMessage()).getBody(Object.class));
  }

  @Test
  void bytesLargerThanAFrame() throws JMSException {
    byte[] body = new byte[300_000];
    new Random(1).nextBytes(body);
    BytesMessage sent = session.createBytesMessage();
    sent.writeBytes(body);
    equal(body, roundTrip(sent).getBody(byte[].class));
  }

  @Test
  void mapsStreamsAndPropertiesKeepTheirTypes() throws JMSException {
    MapMessage map = session.createMapMessage();
    StreamMessage stream = session.createStreamMessage();
    for (Object value : VALUES) {
      map.setObject(value.getClass().getSimpleName(), value);
      map.setObjectProperty(value.getClass().getSimpleName(), value);
      stream.writeObject(value);
    }
    map = (MapMessage) roundTrip(map);
    stream = (StreamMessage) roundTrip(stream);
    for (Object value : VALUES) {
      equal(value, map.getObject(value.getClass().getSimpleName()));
      equal(value, map.getObjectProperty(value.getClass().getSimpleName()));
      equal(value, stream.readObject());
    }
  }

  @Test
  void objects() throws JMSException {
    equal(VALUES, ((ObjectMessage) roundTrip(session.createObjectMessage(new ArrayList<>(VALUES)))).getObject());
  }

  @Test
  void headerFieldsArriveAsSent() throws JMSException {
    for (Destination destination : List.of(queue, topic)) {
      MessageConsumer consumer = session.createConsumer(destination);
      for (int mode : List.of(DeliveryMode.PERSISTENT, DeliveryMode.NON_PERSISTENT)) {
        Message sent = text("a");
        sent.setJMSType("order");
        sent.setJMSCorrelationID("request-1");
        sent.setJMSReplyTo(topic);
        session.createProducer(destination).send(sent, mode, 7, 3_600_000);
        equal(headerFields(sent), headerFields(receive(consumer)));
      }
    }
  }

  @Test
  void theSimplifiedApi() {
    try (JMSContext context = factory.createContext()) {
      context.createProducer().send(queue, Map.of("n", 1));
      equal(Map.of("n", 1), context.createConsumer(queue).receiveBody(Map.class, TIMEOUT_MS));
    }
  }

  private Message roundTrip(Message message) throws JMSException {
    try (MessageProducer producer = session.createProducer(queue); MessageConsumer consumer = session.createConsumer(queue)) {
      producer.send(message);
      return receive(consumer);
    }
  }

  private static List<Object> headerFields(Message message) throws JMSException {
    return List.of(message.getJMSMessageID(), message.getJMSTimestamp(), message.getJMSDestination(), message.getJMSDeliveryMode(),
        message.getJMSPriority(), message.getJMSExpiration(), message.getJMSDeliveryTime(), message.getJMSType(),
        message.getJMSCorrelationID(), message.getJMSReplyTo());
  }
}
