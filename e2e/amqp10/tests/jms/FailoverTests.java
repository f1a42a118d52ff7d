import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import java.util.Enumeration;
import java.util.List;
import java.util.stream.Stream;
import org.apache.qpid.jms.policy.JmsDefaultPrefetchPolicy;
import org.junit.jupiter.api.Test;

/** Needs the gateway. Prints "ready", and continues when its input ends, by which time the primary must have been killed. */
final class FailoverTests extends JmsFixture {
  private static final long DELAY_MS = 2000;

  @Test
  void consumersBrowsersSubscriptionsAndDelaysContinue() throws Exception {
    // With a small prefetch, the new primary must deliver most of the messages.
    ((JmsDefaultPrefetchPolicy) factory.getPrefetchPolicy()).setAll(2);
    reconnect();
    List<String> skipped = fill("b", 10);
    send(queue, "a1", "a2", "a3", "a4", "a5");
    Session manual = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
    MessageConsumer selected = manual.createConsumer(queue, "kind = 'a'");
    Message unacknowledged = receive(selected);
    Enumeration<?> browser = session.createBrowser(queue, "kind = 'b'").getEnumeration();
    equal("b0", describe((Message) browser.nextElement()));

    session.createDurableConsumer(topic, "inactive").close();
    MessageConsumer durable = session.createDurableConsumer(topic, "active", "kind = 'a'", false);
    MessageConsumer remote = session.createConsumer(topic, null, true);
    disablePrefetch();
    Session other = otherSession();
    MessageConsumer first = other.createSharedConsumer(topic, id);
    MessageConsumer second = otherSession().createSharedConsumer(topic, id);
    send(topic, "a1", "a2");
    expect(durable, "a1");
    expect(first, "a1");

    Queue timers = session.createQueue("timers-" + id);
    MessageConsumer timer = session.createConsumer(timers);
    long due = System.currentTimeMillis() + DELAY_MS;
    sendDelayed(session, timers, "delayed", DELAY_MS);
    System.out.println("ready");
    System.in.readAllBytes();
    check(System.currentTimeMillis() < due, "the delay ended before the primary was killed");

    expectDelayed(timer, "delayed");
    expect(timer, "none");
    equal(skipped.subList(1, 10), bodies(browser));
    send(queue, "c", "a6");
    expect(selected, "a2", "a3", "a4", "a5", "a6", "none");
    unacknowledged.acknowledge();
    manual.close();
    equal(Stream.concat(skipped.stream(), Stream.of("c")).toList(), browse(null));

    send(topic, "b");
    send(other, topic, "a3");
    expect(durable, "a2", "a3", "none");
    expect(remote, "a3", "none");
    expect(second, "a2", "b");
    expect(first, "a3", "none");
    expect(session.createDurableConsumer(topic, "inactive"), "a1", "a2", "b", "a3", "none");
  }
}
