import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Message groups, on queues for which jms.py enables them. The body "a.1" belongs to the group "a". */
final class GroupTests extends RetryFixture {
  /** So many that a hash does not give all of them to one of two consumers. */
  private static final List<String> GROUPS = IntStream.range(0, 40).mapToObj(number -> "g" + number).toList();

  @BeforeEach
  void useAGroupedQueue() throws JMSException {
    queue = session.createQueue("grouped." + id);
  }

  /** A group's messages are adjacent, so a broker that ignores groups would give them to the consumers in turn. */
  @Test
  void oneConsumerGetsAGroupInOrder() throws JMSException {
    List<MessageConsumer> consumers = List.of(otherSession().createConsumer(queue), otherSession().createConsumer(queue));
    sendToEachGroup(1, 2, 3, 4);
    List<List<String>> shares = collect(consumers, 4 * GROUPS.size());
    check(shares.stream().noneMatch(List::isEmpty), "one consumer has all groups");
    for (String group : GROUPS) {
      var parts = shares.stream().map(share -> share.stream().filter(body -> body.startsWith(group + ".")).toList());
      equal(List.of(members(group, 1, 2, 3, 4)), parts.filter(part -> !part.isEmpty()).toList());
    }
  }

  @Test
  void anIdleGroupKeepsItsConsumer() throws JMSException {
    List<MessageConsumer> consumers = List.of(otherSession().createConsumer(queue), otherSession().createConsumer(queue));
    sendToEachGroup(1);
    List<List<String>> before = collect(consumers, GROUPS.size());
    // This shifts the turns of a broker that ignores groups.
    send(queue, "x");
    collect(consumers, 1);
    sendToEachGroup(1);
    List<List<String>> after = collect(consumers, GROUPS.size());
    equal(before.get(0).stream().sorted().toList(), after.get(0).stream().sorted().toList());
  }

  @Test
  void aNewConsumerTakesNoGroupWithUnacknowledgedMessages() throws JMSException {
    MessageConsumer first = transacted.createConsumer(queue);
    sendToEachGroup(1);
    collect(List.of(first), GROUPS.size());
    MessageConsumer second = otherSession().createConsumer(queue);
    sendToEachGroup(2);
    expect(second, "none");
    transacted.commit();
    var found = collect(List.of(first, second), GROUPS.size()).stream().flatMap(List::stream);
    equal(GROUPS.stream().map(group -> group + ".2").sorted().toList(), found.sorted().toList());
  }

  @Test
  void aNewConsumerTakesNoIdleGroup() throws JMSException {
    MessageConsumer first = transacted.createConsumer(queue);
    sendToEachGroup(1);
    collect(List.of(first), GROUPS.size());
    transacted.commit();
    MessageConsumer second = otherSession().createConsumer(queue);
    sendToEachGroup(2);
    check(collect(List.of(first, second), GROUPS.size()).get(1).isEmpty(), "a group has moved");
  }

  @Test
  void aGroupMovesWhenItsConsumerCloses() throws JMSException {
    MessageConsumer first = transacted.createConsumer(queue);
    sendGrouped("a.1", "a.2");
    expect(first, "a.1");
    MessageConsumer second = otherSession().createConsumer(queue);
    sendGrouped("a.3");
    expect(second, "none");
    transacted.commit();
    first.close();
    sendGrouped("a.4");
    expect(second, "a.2", "a.3", "a.4", "none");
  }

  @Test
  void aGroupMovesWithItsUnacknowledgedMessages() throws JMSException {
    disablePrefetch();
    Session own = connect(null).createSession(Session.CLIENT_ACKNOWLEDGE);
    sendGrouped("a.1", "a.2", "a.3");
    expect(own.createConsumer(queue), "a.1");
    MessageConsumer second = otherSession().createConsumer(queue);
    expect(second, "none");
    own.close();
    expect(second, "a.1#2", "a.2", "a.3", "none");
  }

  @Test
  void messagesWithoutAGroupGoAnywhere() throws JMSException {
    disablePrefetch();
    MessageConsumer first = manualConsumer();
    sendGrouped("a.1");
    expect(first, "a.1");
    MessageConsumer second = manualConsumer();
    send(queue, "w", "x", "y", "z");
    sendGrouped("a.2");
    expect(second, "w");
    expect(first, "x");
    expect(second, "y");
    expect(first, "z");
    expect(second, "none");
  }

  @Test
  void aRollbackKeepsTheConsumerAndTheOrder() throws JMSException {
    List<Session> sessions = List.of(transacted, connect(null).createSession(Session.SESSION_TRANSACTED));
    List<MessageConsumer> consumers = List.of(sessions.get(0).createConsumer(queue), sessions.get(1).createConsumer(queue));
    sendGrouped("a.1");
    int owner = collect(consumers, 1).indexOf(List.of("a.1"));
    sendGrouped("a.2", "a.3", "a.4");
    expect(consumers.get(owner), "a.2");
    sessions.get(owner).rollback();
    expect(consumers.get(owner), "a.1#2", "a.2#2", "a.3", "a.4");
    sessions.get(owner).commit();
    equal(List.of(), drain(consumers.get(0)));
    equal(List.of(), drain(consumers.get(1)));
  }

  @Test
  void aBusyGroupDoesNotBlockMessagesWithoutAGroup() throws JMSException {
    MessageConsumer free = besideABusyGroup();
    send(queue, "x");
    expect(free, "x", "none");
  }

  @Test
  void aBusyGroupDoesNotBlockAllOtherGroups() throws JMSException {
    MessageConsumer free = besideABusyGroup();
    sendToEachGroup(1);
    String found = describe(receive(free));
    check(found.matches("g\\d+\\.1"), "expected the start of another group, found " + found);
  }

  @Test
  void newGroupsAvoidABusyConsumer() throws JMSException {
    disablePrefetch();
    sendGrouped("a.1");
    expect(manualConsumer(), "a.1");
    MessageConsumer free = manualConsumer();
    sendToEachGroup(1);
    for (int count = 0; count < GROUPS.size(); count++) {
      receive(free);
    }
  }

  @Test
  void aGroupInBackOffDoesNotBlockOthers() throws JMSException {
    MessageConsumer consumer = retriedConsumer();
    sendGrouped("a.1");
    receiveAttempt(3, consumer, "a.1");
    long due = rollBack(3);
    sendGrouped("b.1", "b.2");
    expect(consumer, "b.1", "b.2");
    transacted.commit();
    equal("a.1#4", describe(receiveAfter(due, consumer)));
  }

  @Test
  void aGroupKeepsItsOrderDuringBackOff() throws JMSException {
    MessageConsumer consumer = retriedConsumer();
    sendGrouped("a.1");
    receiveAttempt(3, consumer, "a.1");
    sendGrouped("a.2");
    equal("a.1#4", describe(receiveAfter(rollBack(3), consumer)));
    expect(consumer, "a.2", "none");
  }

  @Test
  void aGroupContinuesAfterADeadLetter() throws JMSException {
    MessageConsumer deadLetters = deadLetters();
    MessageConsumer consumer = retriedConsumer();
    sendGrouped("a.1");
    receiveAttempt(ATTEMPTS, consumer, "a.1");
    sendGrouped("a.2");
    transacted.rollback();
    Message dead = receive(deadLetters);
    equal(List.of("a.1", "a"), List.of(dead.getBody(String.class), dead.getStringProperty("JMSXGroupID")));
    expect(consumer, "a.2", "none");
  }

  @Test
  void aConsumerOfGroupsCanHaveASelector() throws JMSException {
    // The name is fixed because the list of differences quotes it.
    queue = session.createQueue("grouped.selected");
    sendGrouped("a.1", "b.1");
    expect(session.createConsumer(queue, "kind = 'b'"), "b.1", "none");
  }

  /** Returns a second consumer. The first has "a.1" and asks for nothing more, while "a.2" is at the head of the queue. */
  private MessageConsumer besideABusyGroup() throws JMSException {
    disablePrefetch();
    sendGrouped("a.1", "a.2");
    expect(manualConsumer(), "a.1");
    return manualConsumer();
  }

  private MessageConsumer manualConsumer() throws JMSException {
    return connect(null).createSession(Session.CLIENT_ACKNOWLEDGE).createConsumer(queue);
  }

  /** Changes to a queue with both groups and back-off. */
  private MessageConsumer retriedConsumer() throws JMSException {
    queue = session.createQueue("retried.grouped." + id);
    return transacted.createConsumer(queue);
  }

  private void sendGrouped(String... bodies) throws JMSException {
    try (MessageProducer producer = session.createProducer(queue)) {
      for (String body : bodies) {
        Message message = text(body);
        message.setStringProperty("JMSXGroupID", body.substring(0, body.indexOf('.')));
        message.setJMSCorrelationID(id);
        producer.send(message);
      }
    }
  }

  private void sendToEachGroup(Integer... numbers) throws JMSException {
    sendGrouped(GROUPS.stream().flatMap(group -> members(group, numbers).stream()).toArray(String[]::new));
  }

  private static List<String> members(String group, Integer... numbers) {
    return Stream.of(numbers).map(number -> group + "." + number).toList();
  }

  /** Returns each consumer's share of exactly {@code count} messages. */
  private static List<List<String>> collect(List<MessageConsumer> consumers, int count) throws JMSException {
    List<List<String>> shares = consumers.stream().<List<String>>map(unused -> new ArrayList<>()).toList();
    long deadline = System.currentTimeMillis() + TIMEOUT_MS;
    int found = 0;
    while (found < count && System.currentTimeMillis() < deadline) {
      for (int index = 0; index < consumers.size(); index++) {
        List<String> more = drain(consumers.get(index));
        shares.get(index).addAll(more);
        found += more.size();
      }
    }
    check(found == count, "expected " + count + " messages, found " + found);
    return shares;
  }
}
