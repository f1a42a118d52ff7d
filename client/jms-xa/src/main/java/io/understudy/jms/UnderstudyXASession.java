package io.understudy.jms;

import jakarta.jms.CompletionListener;
import jakarta.jms.Destination;
import jakarta.jms.IllegalStateException;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageListener;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import jakarta.jms.TransactionInProgressException;
import jakarta.jms.XASession;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsDestination;
import org.apache.qpid.jms.JmsLocalTransactionContext;
import org.apache.qpid.jms.JmsMessageProducer;
import org.apache.qpid.jms.JmsSession;
import org.apache.qpid.jms.JmsTransactionContext;
import org.apache.qpid.jms.message.JmsInboundMessageDispatch;
import org.apache.qpid.jms.message.JmsOutboundMessageDispatch;
import org.apache.qpid.jms.meta.JmsResourceId;
import org.apache.qpid.jms.meta.JmsSessionId;
import org.apache.qpid.jms.provider.Provider;
import org.apache.qpid.jms.provider.ProviderConstants.ACK_TYPE;
import org.apache.qpid.jms.provider.ProviderSynchronization;

/**
 * A transacted session whose local transaction holds a branch's work. Every send and acknowledgement passes its
 * {@link SessionResource} and its {@link Branch}, whose lock is held during the methods that end the transaction.
 */
final class UnderstudyXASession extends JmsSession implements XASession {
  private final SessionResource resource;
  /** While the session has this link, also after a reconnect, the broker commits no transaction without an XID. */
  private final MessageProducer marker;
  /** Open while the session holds a branch's work. */
  private final Map<JmsDestination, Relay> relays = new HashMap<>();

  UnderstudyXASession(UnderstudyXAConnection connection, JmsSessionId id) throws JMSException {
    super(connection, id, SESSION_TRANSACTED);
    resource = new SessionResource(connection, this);
    try {
      marker = createProducer(Requests.ADDRESS);
      marker.setDisableMessageID(true);
      if (connection.isStarted()) {
        start();
      }
    } catch (JMSException error) {
      closeNow();
      throw error;
    }
  }

  @Override
  public Session getSession() throws JMSException {
    checkClosed();
    return this;
  }

  @Override
  public XAResource getXAResource() {
    return resource;
  }

  @Override
  public void commit() throws JMSException {
    throw new TransactionInProgressException("only the transaction manager can commit an XA session");
  }

  @Override
  public void rollback() throws JMSException {
    throw new TransactionInProgressException("only the transaction manager can roll back an XA session");
  }

  @Override
  public void close() throws JMSException {
    if (!resource.deferClose()) {
      super.close();
    }
  }

  @Override
  public void setMessageListener(MessageListener listener) throws JMSException {
    if (listener != null) {
      throw noListeners();
    }
  }

  /** Qpid's constructor calls this before it begins the first transaction. */
  @Override
  public void setTransactionContext(JmsTransactionContext ignored) {
    super.setTransactionContext(new BranchWork());
  }

  @Override
  protected void send(JmsMessageProducer producer, Destination to, Message message, int mode, int priority, long ttl,
      boolean noId, boolean noTimestamp, long delay, CompletionListener listener) throws JMSException {
    Work work = () -> super.send(producer, to, message, mode, priority, ttl, noId, noTimestamp, delay, listener);
    if (producer == marker) {
      work.run();
    } else {
      resource.send(work, listener == null);
    }
  }

  /** Pools close a connection whose exception listener is called, but a refusal leaves it usable. */
  @Override
  protected void onException(Exception error) {
    if (!(error instanceof Refusal)) {
      super.onException(error);
    }
  }

  /** Adds another session's message to the transaction. */
  void relay(EncodedMessage message) throws JMSException {
    Relay relay = relays.get(message.destination());
    if (relay == null) {
      relay = new Relay(getNextProducerId(), this, message.destination());
      relays.put(message.destination(), relay);
    }
    ((BranchWork) getTransactionContext()).sendHere(relay.envelope(message));
  }

  void closeRelays() {
    relays.values().forEach(Failures::close);
    relays.clear();
  }

  /** Ends the transaction with this request, in one round trip. The next transaction is empty, whatever the result. */
  void finish(String request) throws XAException {
    // Qpid's commit would release the prefetched messages, and still hand them to the application.
    if (getTransactionContext().isInDoubt()) {
      discard();
      throw Failures.of(XAException.XA_RBCOMMFAIL, "the connection was lost before the request");
    }
    try {
      marker.send(createTextMessage(request));
    } catch (JMSException error) {
      discard();
      throw Failures.of(XAException.XA_RBCOMMFAIL, "the branch was rolled back", error);
    }
    try {
      super.commit();
    } catch (JMSException error) {
      XAException answer = Failures.answerIn(error);
      if (answer.errorCode == XAException.XAER_RMFAIL) {
        discard();
      }
      throw answer;
    }
  }

  /** Also returns the prefetched messages, which keeps their order. That can hang a concurrent receive. */
  void discard() {
    try {
      super.rollback();
    } catch (JMSException error) {
      Failures.LOG.log(System.Logger.Level.DEBUG, "closing an XA session to roll it back", error);
      closeNow();
    }
  }

  /** Rolls back without touching the consumers, which another thread may be using. */
  void abort() {
    try {
      finish("abort");
    } catch (XAException expected) {
      // The broker reports the rollback as a refusal.
    }
  }

  void closeNow() {
    Failures.close(super::close);
  }

  private static JMSException noListeners() {
    return new IllegalStateException("an XA session cannot have a MessageListener; call receive within the transaction");
  }

  private final class BranchWork extends JmsLocalTransactionContext {
    /** The transaction's consumers since the last reconnect. */
    private final Set<JmsResourceId> consumers = ConcurrentHashMap.newKeySet();

    BranchWork() {
      super(UnderstudyXASession.this);
    }

    /** A rollback drops an active consumer's prefetched messages, but releases them only if it was active on this connection. */
    @Override
    public boolean isActiveInThisContext(JmsResourceId id) {
      return consumers.contains(id);
    }

    @Override
    public void onConnectionRecovery(Provider provider) throws Exception {
      consumers.clear();
      super.onConnectionRecovery(provider);
    }

    @Override
    public void commit() throws JMSException {
      consumers.clear();
      super.commit();
    }

    @Override
    public void rollback() throws JMSException {
      consumers.clear();
      super.rollback();
    }

    @Override
    public void send(JmsConnection connection, JmsOutboundMessageDispatch envelope, ProviderSynchronization outcome)
        throws JMSException {
      Work own = () -> super.send(connection, envelope, outcome);
      if (Requests.ADDRESS.equals(envelope.getDestination())) {
        own.run();
      } else if (!resource.transfer(EncodedMessage.of(envelope), own)) {
        completeRelayed(envelope, outcome);
      }
    }

    void sendHere(JmsOutboundMessageDispatch envelope) throws JMSException {
      super.send(getConnection(), envelope, null);
    }

    /** Does what Qpid does when it has transferred the envelope itself. */
    private void completeRelayed(JmsOutboundMessageDispatch envelope, ProviderSynchronization outcome) {
      envelope.getMessage().onSendComplete();
      if (envelope.isCompletionRequired()) {
        outcome.onPendingSuccess();
        onCompletedMessageSend(envelope);
      }
    }

    /** Qpid accepts a message just before the application gets it. */
    @Override
    public void acknowledge(JmsConnection connection, JmsInboundMessageDispatch envelope, ACK_TYPE type) throws JMSException {
      if (type != ACK_TYPE.ACCEPTED || envelope.getConsumerInfo().isBrowser()) {
        super.acknowledge(connection, envelope, type);
      } else if (envelope.getConsumerInfo().isListener()) {
        Failures.LOG.log(System.Logger.Level.ERROR, "closing a consumer", noListeners());
        Failures.close(lookup(envelope.getConsumerId()));
        throw noListeners();
      } else {
        try {
          resource.acknowledge(() -> {
            try {
              super.acknowledge(connection, envelope, type);
            } finally {
              consumers.add(envelope.getConsumerId());
            }
          });
        } catch (Refusal refusal) {
          super.acknowledge(connection, envelope, ACK_TYPE.RELEASED);
          throw refusal;
        }
      }
    }
  }
}
