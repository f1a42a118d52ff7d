package frameworks;

import jakarta.jms.ConnectionFactory;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.Session;
import jakarta.jms.TextMessage;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.messaginghub.pooled.jms.JmsPoolConnectionFactory;
import org.springframework.jms.JmsException;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.DefaultMessageListenerContainer;
import org.springframework.jms.listener.SessionAwareMessageListener;

/** A JmsTemplate and two listener containers on one connection. The worker is transacted, so that a refused receipt is not lost. */
final class SpringApplication implements Application {
  private final Setting setting;
  private final Ledger ledger;
  private final ConnectionFactory factory;
  private final Runnable closeFactory;
  private final JmsTemplate template;
  private final List<DefaultMessageListenerContainer> containers = new ArrayList<>();

  private SpringApplication(Setting setting, ConnectionFactory factory, Runnable closeFactory) {
    this.setting = setting;
    this.factory = factory;
    this.closeFactory = closeFactory;
    ledger = setting.ledger();
    template = new JmsTemplate(factory);
  }

  static SpringApplication pooled(Setting setting) {
    JmsPoolConnectionFactory pool = new JmsPoolConnectionFactory();
    pool.setConnectionFactory(qpid(setting));
    return new SpringApplication(setting, pool, pool::stop);
  }

  static SpringApplication caching(Setting setting) {
    CachingConnectionFactory cache = new CachingConnectionFactory(qpid(setting)) {
      @Override
      public void onException(JMSException error) {
        setting.ledger().resets.incrementAndGet();
        super.onException(error);
      }
    };
    return new SpringApplication(setting, cache, cache::destroy);
  }

  @Override
  public void submit(String order) {
    try {
      template.convertAndSend(setting.orders(), order);
      ledger.accepted.add(order);
    } catch (JmsException refusal) {
      ledger.refuse(order, refusal);
    }
  }

  @Override
  public void startWorker() {
    listen(setting.orders(), true, order -> {
      ledger.handle(order);
      template.convertAndSend(setting.receipts(), order);
    });
  }

  /**
   * With CachingConnectionFactory, the collector keeps Spring's default and is not transacted. Two transacted containers would
   * share one cached session, which stalls the worker on any broker: after a failed commit, the worker returns its session to the
   * cache with the consumer still attached. If the collector takes that session, nobody reads the orders that this consumer
   * prefetches.
   */
  @Override
  public void startCollector() {
    listen(setting.receipts(), !(factory instanceof CachingConnectionFactory), ledger.collected::add);
  }

  @Override
  public void stop() {
    containers.forEach(DefaultMessageListenerContainer::shutdown);
    closeFactory.run();
  }

  @Override
  public boolean isTransacted() {
    return true;
  }

  private static ConnectionFactory qpid(Setting setting) {
    return new JmsConnectionFactory(Setting.USER, Setting.PASSWORD, setting.url());
  }

  private void listen(String queue, boolean isTransacted, Consumer<String> listener) {
    DefaultMessageListenerContainer container = new CountingContainer();
    container.setConnectionFactory(factory);
    container.setDestinationName(queue);
    container.setSessionTransacted(isTransacted);
    SessionAwareMessageListener<TextMessage> adapter = (message, session) -> listener.accept(message.getText());
    container.setMessageListener(adapter);
    container.afterPropertiesSet();
    container.start();
    containers.add(container);
  }

  /** Counts each failed delivery or commit once. */
  private final class CountingContainer extends DefaultMessageListenerContainer {
    @Override
    protected void doExecuteListener(Session session, Message message) throws JMSException {
      try {
        super.doExecuteListener(session, message);
      } catch (JMSException | RuntimeException error) {
        ledger.fail(error);
        throw error;
      }
    }
  }
}
