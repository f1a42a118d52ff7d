package io.understudy.jms;

import jakarta.jms.JMSException;
import jakarta.jms.Session;
import jakarta.jms.XAConnection;
import jakarta.jms.XASession;
import java.net.URI;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsDestination;
import org.apache.qpid.jms.JmsSession;
import org.apache.qpid.jms.meta.JmsConnectionInfo;
import org.apache.qpid.jms.policy.JmsPresettlePolicy;
import org.apache.qpid.jms.provider.Provider;
import org.apache.qpid.jms.util.QpidJMSThreadFactory;

/** Creates XA sessions, counts reconnects, and times out branches. Its other sessions are Qpid's. */
final class UnderstudyXAConnection extends JmsConnection implements XAConnection {
  private final boolean forContext;
  private final Requests requests = new Requests(this);
  private final AtomicLong interruptions = new AtomicLong();
  private final Set<SessionResource> unprepared = ConcurrentHashMap.newKeySet();
  private final ScheduledExecutorService timer =
      Executors.newSingleThreadScheduledExecutor(new QpidJMSThreadFactory("Understudy XA timeouts", true));
  private volatile boolean isOpen;
  private XASession contextSession;

  UnderstudyXAConnection(JmsConnectionInfo info, Provider provider, boolean forContext) throws JMSException {
    super(info, provider);
    this.forContext = forContext;
    setPresettlePolicy(new Presettling(getPresettlePolicy()));
    timer.scheduleWithFixedDelay(() -> unprepared.forEach(SessionResource::checkTimeout), 1, 1, TimeUnit.SECONDS);
  }

  @Override
  public XASession createXASession() throws JMSException {
    checkClosedOrFailed();
    open();
    return new UnderstudyXASession(this, getNextSessionId());
  }

  /** Qpid's context gets its session here. */
  @Override
  public Session createSession(int mode) throws JMSException {
    return forContext ? contextSession() : super.createSession(mode);
  }

  @Override
  public void onConnectionInterrupted(URI uri) {
    interruptions.incrementAndGet();
    super.onConnectionInterrupted(uri);
  }

  @Override
  protected void shutdown(Exception cause) throws JMSException {
    timer.shutdown();
    super.shutdown(cause);
  }

  @Override
  public void close() throws JMSException {
    timer.shutdown();
    super.close();
  }

  /** Completes the handshake, which fixes the client ID. */
  void open() throws JMSException {
    if (!isOpen) {
      requests.checkSupport();
      isOpen = true;
    }
  }

  synchronized XASession contextSession() throws JMSException {
    if (contextSession == null) {
      contextSession = createXASession();
    }
    return contextSession;
  }

  Requests requests() {
    return requests;
  }

  /** How often the failover transport has lost its connection. */
  long interruptions() {
    return interruptions.get();
  }

  void watchTimeout(SessionResource resource) {
    unprepared.add(resource);
  }

  void cancelTimeout(SessionResource resource) {
    unprepared.remove(resource);
  }

  /** A presettled delivery would escape its branch, and a presettled decision would get no answer. */
  private record Presettling(JmsPresettlePolicy configured) implements JmsPresettlePolicy {
    @Override
    public JmsPresettlePolicy copy() {
      return new Presettling(configured.copy());
    }

    @Override
    public boolean isProducerPresttled(JmsSession session, JmsDestination destination) {
      // In a transaction, the discharge gets the answer.
      return Requests.ADDRESS.equals(destination)
          ? session.isTransacted()
          : configured.isProducerPresttled(session, destination);
    }

    @Override
    public boolean isConsumerPresttled(JmsSession session, JmsDestination destination) {
      return !session.isTransacted() && configured.isConsumerPresttled(session, destination);
    }
  }
}
