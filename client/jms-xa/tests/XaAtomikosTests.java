import com.atomikos.icatch.jta.UserTransactionManager;
import com.atomikos.jms.AtomikosConnectionFactoryBean;
import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.transaction.RollbackException;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Atomikos, which has each new session join the branch of a closed one. */
@Execution(ExecutionMode.SAME_THREAD)
final class XaAtomikosTests extends XaFixture {
  private static final UserTransactionManager MANAGER = new UserTransactionManager();

  private final List<AtomikosConnectionFactoryBean> pools = new ArrayList<>();
  private AtomikosConnectionFactoryBean pool;

  @BeforeAll
  static void startManager() throws Exception {
    MANAGER.init();
  }

  @AfterAll
  static void stopManager() {
    MANAGER.close();
  }

  @Test
  void twoSendsRollBackAndCommitTogether() throws Exception {
    MANAGER.begin();
    sendThrough(pool, target, "x");
    sendThrough(pool, target, "y");
    MANAGER.rollback();
    MANAGER.begin();
    sendThrough(pool, target, "b");
    sendThrough(pool, target, "c");
    expect(output, "none");
    MANAGER.commit();
    expect(output, "b");
    expectCommitted("c");
  }

  @Test
  void aReceiveAndASendRollBackAndCommitInEitherOrder() throws Exception {
    send(queue, "a");
    MANAGER.begin();
    receiveThroughPool();
    sendThrough(pool, target, "x");
    MANAGER.rollback();
    MANAGER.begin();
    sendThrough(pool, target, "b");
    receiveThroughPool();
    expect(output, "none");
    MANAGER.commit();
    pool.close();
    expectCommitted("b");
  }

  @Test
  void aSecondResourceMakesItTwoPhases() throws Exception {
    send(queue, "a");
    Queue full = session.createQueue("one-" + id);
    send(full, "first");
    AtomikosConnectionFactoryBean other = addPool();
    MANAGER.begin();
    receiveThroughPool();
    sendThrough(pool, target, "x");
    sendThrough(other, full, "refused");
    expectCommitToRollBack();
    MessageConsumer drain = session.createConsumer(full);
    expect(drain, "first", "none");
    MANAGER.begin();
    receiveThroughPool();
    sendThrough(pool, target, "b");
    sendThrough(other, session.createQueue("other-" + id), "c");
    MANAGER.commit();
    expect(session.createConsumer(session.createQueue("other-" + id)), "c", "none");
    pool.close();
    expectCommitted("b");
  }

  @Test
  void aTimeoutUndoesBothSessions() throws Exception {
    send(queue, "a");
    MANAGER.setTransactionTimeout(5);
    MANAGER.begin();
    MANAGER.setTransactionTimeout(0);
    receiveThroughPool();
    sendThrough(pool, target, "x");
    expectReturned(session.createConsumer(queue), "a");
    expectCommitToRollBack();
    expect(output, "none");
  }

  @Override
  void open(String url) throws JMSException {
    super.open(url);
    input.close();
    pool = addPool();
  }

  @Override
  void close() throws JMSException {
    try {
      if (MANAGER.getTransaction() != null) {
        MANAGER.rollback();
      }
    } catch (jakarta.transaction.SystemException error) {
      throw new AssertionError(error);
    } finally {
      pools.forEach(AtomikosConnectionFactoryBean::close);
      super.close();
    }
  }

  private AtomikosConnectionFactoryBean addPool() throws JMSException {
    AtomikosConnectionFactoryBean added = new AtomikosConnectionFactoryBean();
    added.setUniqueResourceName(id + "-" + pools.size());
    added.setXaConnectionFactory(xaFactory(factory.getRemoteURI()));
    added.init();
    pools.add(added);
    return added;
  }

  private void sendThrough(AtomikosConnectionFactoryBean source, Queue destination, String body) throws JMSException {
    try (Connection pooled = source.createConnection(); Session writer = pooled.createSession()) {
      send(writer, destination, body);
    }
  }

  private void receiveThroughPool() throws JMSException {
    try (Connection pooled = pool.createConnection(); Session reader = pooled.createSession();
        MessageConsumer consumer = reader.createConsumer(queue)) {
      pooled.start();
      equal("a", receive(consumer).getBody(String.class));
    }
  }

  private static void expectCommitToRollBack() throws Exception {
    try {
      MANAGER.commit();
    } catch (RollbackException expected) {
      return;
    }
    throw new AssertionError("the transaction was committed");
  }
}
