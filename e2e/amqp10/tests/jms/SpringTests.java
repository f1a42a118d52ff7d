import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jms.annotation.EnableJms;
import org.springframework.jms.annotation.JmsListener;
import org.springframework.jms.config.DefaultJmsListenerContainerFactory;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.messaging.handler.annotation.SendTo;

/** A Spring application with transacted listeners: it answers orders from a queue, and audits them through a topic. */
final class SpringTests extends JmsFixture {
  @EnableJms
  static class Application {
    private final JmsTemplate events;

    Application(JmsTemplate events) {
      this.events = events;
    }

    /** The first attempt at each order fails, which must also roll back its event. */
    @JmsListener(destination = "queue-${id}", selector = "kind = 'a'", concurrency = "2", containerFactory = "queues")
    String order(Message order) throws JMSException {
      events.convertAndSend(describe(order));
      if (!order.getJMSRedelivered()) {
        throw new IllegalArgumentException("the first attempt fails");
      }
      return "done " + describe(order);
    }

    @JmsListener(destination = "topic-${id}", subscription = "${id}", concurrency = "2", containerFactory = "topics")
    @SendTo("audit-${id}")
    String audit(String event) {
      return "saw " + event;
    }
  }

  @Test
  void listenersSelectRollBackReplyAndSubscribe() throws JMSException {
    otherSession().createSharedDurableConsumer(topic, id).close();
    send(topic, "backlog");
    send(queue, "b");
    MessageConsumer audit = session.createConsumer(session.createQueue("audit-" + id));
    JmsTemplate template = new JmsTemplate(factory);
    template.setDefaultDestination(topic);
    template.setReceiveTimeout(TIMEOUT_MS);
    try (var context = new AnnotationConfigApplicationContext()) {
      context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of("id", id)));
      context.registerBean("queues", DefaultJmsListenerContainerFactory.class, () -> containers(false));
      context.registerBean("topics", DefaultJmsListenerContainerFactory.class, () -> containers(true));
      context.registerBean(Application.class, template);
      context.refresh();
      expect(audit, "saw backlog");
      for (String order : List.of("a1", "a2", "a3")) {
        equal("done " + order + "#2", describe(template.sendAndReceive(queue, unused -> text(order))));
        expect(audit, "saw " + order + "#2");
      }
    }
    expect(audit, "none");
    expect(session.createConsumer(queue), "b", "none");
  }

  private DefaultJmsListenerContainerFactory containers(boolean topics) {
    var containers = new DefaultJmsListenerContainerFactory();
    containers.setConnectionFactory(factory);
    containers.setSessionTransacted(true);
    containers.setReceiveTimeout(100L);
    containers.setPubSubDomain(topics);
    containers.setSubscriptionDurable(topics);
    containers.setSubscriptionShared(topics);
    containers.setReplyPubSubDomain(false);
    return containers;
  }
}
