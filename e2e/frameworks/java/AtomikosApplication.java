package frameworks;

import com.atomikos.icatch.jta.UserTransactionManager;
import com.atomikos.jms.AtomikosConnectionFactoryBean;
import io.understudy.jms.UnderstudyXAConnectionFactory;
import jakarta.jms.Connection;
import jakarta.jms.ConnectionFactory;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.function.Consumer;
import org.apache.activemq.artemis.jms.client.ActiveMQXAConnectionFactory;

/**
 * JTA transactions that open a connection and a session for every step. The worker's receipt joins the branch of its order, and
 * its audit message is in a second resource, so it commits in two phases. Artemis has XA only in its own client.
 */
final class AtomikosApplication implements Application {
  private static final long RECEIVE_TIMEOUT_MS = 500;

  private final Setting setting;
  private final Ledger ledger;
  private final UserTransactionManager manager = new UserTransactionManager();
  private final List<AtomikosConnectionFactoryBean> pools = new ArrayList<>();
  private final List<Thread> consumers = new ArrayList<>();
  private final ConnectionFactory producerPool;
  private volatile boolean isStopping;

  AtomikosApplication(Setting setting) throws Exception {
    this.setting = setting;
    ledger = setting.ledger();
    manager.init();
    producerPool = addPool("producer");
  }

  @Override
  public void submit(String order) {
    try {
      ledger.accepted.add(inTransaction(() -> send(producerPool, setting.orders(), order)));
    } catch (Exception refusal) {
      ledger.refuse(order, refusal);
    }
  }

  @Override
  public void startWorker() throws JMSException {
    ConnectionFactory pool = addPool("worker");
    ConnectionFactory auditPool = addPool("audit");
    repeat(() -> {
      String order = receive(pool, setting.orders());
      if (order != null) {
        ledger.handle(order);
        send(pool, setting.receipts(), order);
        send(auditPool, setting.audit(), order.strip());
      }
      return order;
    }, order -> {});
  }

  @Override
  public void startCollector() throws JMSException {
    ConnectionFactory pool = addPool("collector");
    repeat(() -> receive(pool, setting.receipts()), ledger.collected::add);
  }

  @Override
  public void stop() throws InterruptedException {
    isStopping = true;
    for (Thread consumer : consumers) {
      consumer.join();
    }
    pools.forEach(AtomikosConnectionFactoryBean::close);
  }

  @Override
  public boolean isTransacted() {
    return true;
  }

  @Override
  public boolean timesOut() {
    return true;
  }

  @Override
  public boolean audits() {
    return true;
  }

  /** A pool has one connection by default, so each thread needs its own. */
  private ConnectionFactory addPool(String name) throws JMSException {
    AtomikosConnectionFactoryBean pool = new AtomikosConnectionFactoryBean();
    pool.setUniqueResourceName(name);
    pool.setXaConnectionFactory(setting.broker().equals("artemis")
        ? new ActiveMQXAConnectionFactory(setting.coreUrl(), Setting.USER, Setting.PASSWORD)
        : new UnderstudyXAConnectionFactory(Setting.USER, Setting.PASSWORD, setting.url()));
    pool.init();
    pools.add(pool);
    return pool;
  }

  /** Starts a thread that repeats the transaction, and passes on the result of each commit that has had a message. */
  private void repeat(Callable<String> work, Consumer<String> committed) {
    Thread consumer = new Thread(() -> {
      while (!isStopping) {
        try {
          String body = inTransaction(work);
          if (body != null) {
            committed.accept(body);
          }
        } catch (Exception error) {
          ledger.fail(error);
        }
      }
    });
    consumers.add(consumer);
    consumer.start();
  }

  private String inTransaction(Callable<String> work) throws Exception {
    manager.begin();
    String result;
    try {
      result = work.call();
    } catch (Exception error) {
      manager.rollback();
      throw error;
    }
    manager.commit();
    return result;
  }

  private static String send(ConnectionFactory pool, String queue, String body) throws JMSException {
    try (Connection connection = pool.createConnection(); Session session = connection.createSession()) {
      session.createProducer(session.createQueue(queue)).send(session.createTextMessage(body));
      return body;
    }
  }

  private static String receive(ConnectionFactory pool, String queue) throws JMSException {
    try (Connection connection = pool.createConnection(); Session session = connection.createSession();
        MessageConsumer consumer = session.createConsumer(session.createQueue(queue))) {
      connection.start();
      Message message = consumer.receive(RECEIVE_TIMEOUT_MS);
      return message == null ? null : message.getBody(String.class);
    }
  }
}
