import jakarta.jms.Connection;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Session;
import jakarta.transaction.TransactionManager;
import org.junit.jupiter.api.Test;
import org.messaginghub.pooled.jms.JmsPoolXAConnectionFactory;

/** pooled-jms, which enlists its sessions with Narayana. */
final class XaPoolTests extends XaFixture {
  private static final TransactionManager MANAGER;

  private final JmsPoolXAConnectionFactory pool = new JmsPoolXAConnectionFactory();

  static {
    com.arjuna.ats.arjuna.common.arjPropertyManager.getCoordinatorEnvironmentBean().setTransactionStatusManagerEnable(false);
    MANAGER = com.arjuna.ats.jta.TransactionManager.transactionManager();
  }

  @Test
  void twoSessionsRollBackAndCommitTogether() throws Exception {
    send(queue, "a");
    move("a");
    MANAGER.rollback();
    move("a#2");
    expect(output, "none");
    MANAGER.commit();
    expectCommitted("b");
  }

  @Test
  void aSessionWorksWithoutATransaction() throws Exception {
    try (JMSContext context = pool.createContext()) {
      context.createProducer().send(target, "b");
    }
    expectCommitted("b");
  }

  @Test
  void theReaperReleasesTheMessages() throws Exception {
    send(queue, "a");
    MANAGER.setTransactionTimeout(4);
    move("a");
    MANAGER.setTransactionTimeout(0);
    try (MessageConsumer other = session.createConsumer(queue)) {
      expect(other, "a#2");
    }
    MANAGER.rollback();
    send(queue, "c");
    move("c");
    MANAGER.commit();
    expectCommitted("b");
  }

  @Override
  void open(String url) throws JMSException {
    super.open(url);
    input.close();
    pool.setConnectionFactory(xaFactory(url));
    pool.setTransactionManager(MANAGER);
  }

  @Override
  void close() throws JMSException {
    if (target != null) {
      pool.stop();
    }
    super.close();
  }

  private void move(String expected) throws Exception {
    MANAGER.begin();
    try (Connection pooled = pool.createConnection(); Session reader = pooled.createSession();
        Session writer = pooled.createSession(); MessageConsumer consumer = reader.createConsumer(queue)) {
      pooled.start();
      expect(consumer, expected);
      send(writer, target, "b");
    }
  }
}
