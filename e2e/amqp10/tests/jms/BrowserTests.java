import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.Session;
import java.util.List;
import org.apache.qpid.jms.policy.JmsDefaultPrefetchPolicy;
import org.junit.jupiter.api.Test;

/** Queue browsers. */
final class BrowserTests extends JmsFixture {
  @Test
  void browsingLeavesTheQueueUnchanged() throws JMSException {
    equal(List.of(), browse(null));
    send(queue, "a1", "b", "a2");
    equal(List.of("a1", "b", "a2"), browse(null));
    equal(List.of("a1", "a2"), browse("kind = 'a'"));
    expect(session.createConsumer(queue), "a1", "b", "a2", "none");
    equal(List.of(), browse(null));
  }

  @Test
  void aBrowserContinuesBeyondItsPrefetch() throws JMSException {
    ((JmsDefaultPrefetchPolicy) factory.getPrefetchPolicy()).setAll(10);
    reconnect();
    equal(fill("a", 100), browse(null));
  }

  @Test
  void aBrowserSeesTheOrderOfDelivery() throws JMSException {
    sendWithPriorities(queue, "a1", "a9", "a4", "b9");
    equal(List.of("a9", "b9", "a4", "a1"), browse(null));
  }

  @Test
  void anOpenBrowserHoldsNoMessages() throws JMSException {
    send(queue, "a", "b");
    Session own = connection.createSession(Session.SESSION_TRANSACTED);
    equal("a", describe((Message) own.createBrowser(queue).getEnumeration().nextElement()));
    own.commit();
    expect(session.createConsumer(queue), "a", "b", "none");
  }

  @Test
  void delayedAndUncommittedMessagesAreHidden() throws JMSException {
    sendDelayed(session, queue, "delayed", 3_600_000);
    send(connection.createSession(Session.SESSION_TRANSACTED), queue, "uncommitted");
    send(queue, "a");
    equal(List.of("a"), browse(null));
  }
}
