package io.understudy.jms;

import jakarta.jms.JMSException;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.stream.Stream;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsDestination;
import org.apache.qpid.jms.JmsNoTxTransactionContext;
import org.apache.qpid.jms.JmsSession;
import org.apache.qpid.jms.JmsTemporaryQueue;
import org.apache.qpid.jms.message.JmsOutboundMessageDispatch;
import org.apache.qpid.jms.provider.ProviderSynchronization;

/** Decides and lists prepared branches, from any thread. */
final class Requests {
  /** Qpid applies {@code jms.queuePrefix} to all but temporary queues. */
  static final JmsDestination ADDRESS = new JmsTemporaryQueue("/$xa");

  private final RequestConnection connection;
  /** At most one for each thread that has had a request in progress at the same time. */
  private final Deque<Sender> idle = new ConcurrentLinkedDeque<>();

  Requests(RequestConnection connection) {
    this.connection = connection;
  }

  /** Another product might take the address for a queue, and would then commit branches when they are prepared. */
  void checkSupport() throws JMSException {
    // A failed login keeps its own exception.
    JmsSession session = openSession();
    try {
      idle.push(Sender.on(session));
      page("recover " + Integer.MAX_VALUE + ":ff:");
    } catch (JMSException | XAException error) {
      throw new JMSException("could not confirm that the broker supports XA: " + error.getMessage(), null, error);
    }
  }

  void decide(String verb, BranchId xid) throws XAException {
    long interruptions = connection.interruptions();
    try {
      send(verb + " " + xid);
    } catch (XAException error) {
      if (error.errorCode == XAException.XAER_NOTA && connection.interruptions() != interruptions) {
        throw Failures.of(XAException.XAER_RMFAIL, "the request was repeated after a reconnect", error);
      }
      throw error;
    }
  }

  Xid[] recover() throws XAException {
    List<BranchId> all = new ArrayList<>();
    for (List<BranchId> page = page("recover"); !page.isEmpty(); page = page("recover " + all.get(all.size() - 1))) {
      all.addAll(page);
    }
    return all.toArray(Xid[]::new);
  }

  private List<BranchId> page(String request) throws XAException {
    try {
      send(request);
    } catch (XAException answer) {
      if (answer.errorCode != XAResource.XA_OK) {
        throw answer;
      }
      return Stream.of(answer.getMessage().split(" ")).skip(1).map(BranchId::new).toList();
    }
    throw Failures.of(XAException.XAER_RMFAIL, "the broker took an XA request for a message");
  }

  private void send(String request) throws XAException {
    Sender sender = idle.poll();
    boolean wasInterrupted = Thread.interrupted();
    try {
      sender = sender == null ? Sender.on(openSession()) : sender;
      sender.producer.send(sender.session.createTextMessage(request));
      idle.push(sender);
    } catch (JMSException error) {
      XAException answer = Failures.answerIn(error);
      if (sender != null && answer.errorCode == XAException.XAER_RMFAIL) {
        Failures.close(sender.session);
      } else if (sender != null) {
        idle.push(sender);
      }
      throw answer;
    } finally {
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private JmsSession openSession() throws JMSException {
    JmsSession session = (JmsSession) connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
    session.setTransactionContext(new Synchronous());
    return session;
  }

  private record Sender(Session session, MessageProducer producer) {
    static Sender on(Session session) throws JMSException {
      try {
        return new Sender(session, session.createProducer(ADDRESS));
      } catch (JMSException error) {
        Failures.close(session);
        throw error;
      }
    }
  }

  /** Waits for the outcome even with {@code jms.forceAsyncSend}. */
  private static final class Synchronous extends JmsNoTxTransactionContext {
    @Override
    public void send(JmsConnection connection, JmsOutboundMessageDispatch envelope, ProviderSynchronization outcome)
        throws JMSException {
      envelope.setSendAsync(false);
      super.send(connection, envelope, outcome);
    }
  }
}
