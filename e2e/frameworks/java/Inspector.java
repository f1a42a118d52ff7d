package frameworks;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import jakarta.jms.QueueBrowser;
import jakarta.jms.Session;
import java.util.ArrayList;
import java.util.Enumeration;
import java.util.List;
import org.apache.qpid.jms.JmsConnectionFactory;

/** Looks at the queues on a connection of its own, without a framework. */
final class Inspector {
  /** Artemis refuses a new sender to a full queue by giving it no credit. */
  private static final long SEND_TIMEOUT_MS = 3_000;

  private final Session session;

  /** Creates the queues. */
  Inspector(Application.Setting setting) throws JMSException {
    var factory = new JmsConnectionFactory(Application.Setting.USER, Application.Setting.PASSWORD, setting.url());
    factory.setSendTimeout(SEND_TIMEOUT_MS);
    Connection connection = factory.createConnection();
    connection.start();
    session = connection.createSession();
    for (String queue : List.of(setting.orders(), setting.receipts(), setting.audit())) {
      session.createProducer(session.createQueue(queue)).close();
    }
  }

  /** The bodies of the ready messages. */
  List<String> browse(String queue) throws JMSException {
    List<String> bodies = new ArrayList<>();
    try (QueueBrowser browser = session.createBrowser(session.createQueue(queue))) {
      for (Enumeration<?> messages = browser.getEnumeration(); messages.hasMoreElements();) {
        bodies.add(((Message) messages.nextElement()).getBody(String.class));
      }
    }
    return bodies;
  }

  boolean isRefusedBy(String queue) throws JMSException {
    try (MessageProducer producer = session.createProducer(session.createQueue(queue))) {
      try {
        producer.send(session.createTextMessage("probe"));
        return false;
      } catch (JMSException refusal) {
        System.err.println("the probe was refused: " + refusal);
        return true;
      }
    }
  }
}
