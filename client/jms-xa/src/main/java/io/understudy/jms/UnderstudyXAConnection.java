package io.understudy.jms;

import jakarta.jms.IllegalStateException;
import jakarta.jms.JMSException;
import jakarta.jms.Session;
import jakarta.jms.XAConnection;
import jakarta.jms.XASession;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import org.apache.qpid.jms.meta.JmsConnectionInfo;
import org.apache.qpid.jms.provider.Provider;
import org.apache.qpid.jms.provider.exceptions.ProviderIOException;
import org.apache.qpid.jms.util.QpidJMSThreadFactory;

/** Creates XA sessions and times out branches. Its other sessions are Qpid's. */
final class UnderstudyXAConnection extends RequestConnection implements XAConnection {
  private static final ThreadFactory THREADS = new QpidJMSThreadFactory("Understudy XA timeouts", true);

  private final boolean forContext;
  /** Never publishes. An alarm blocks a connection that does, and may last until prepared branches are decided. */
  private final RequestConnection decisions;
  private final Requests requests;
  private final Branches branches;
  private final Set<Branch> unprepared = ConcurrentHashMap.newKeySet();
  private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor(THREADS);
  private volatile boolean isOpen;
  private XASession contextSession;

  UnderstudyXAConnection(JmsConnectionInfo info, Provider provider, RequestConnection decisions, Branches branches,
      boolean forContext) throws JMSException {
    super(info, provider);
    this.forContext = forContext;
    this.decisions = decisions;
    this.branches = branches;
    requests = new Requests(decisions);
    decisions.setExceptionListener(this::onDecisionsError);
    timer.scheduleWithFixedDelay(this::checkTimeouts, 1, 1, TimeUnit.SECONDS);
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
  protected void shutdown(Exception cause) throws JMSException {
    timer.shutdown();
    super.shutdown(cause);
  }

  @Override
  public void close() throws JMSException {
    try {
      super.close();
    } catch (IllegalStateException refused) {
      // A listener has tried to close its own connection, which stays open.
      throw refused;
    } catch (JMSException error) {
      release();
      throw error;
    }
    release();
  }

  /** Completes the handshake, which fixes the client ID. */
  void open() throws JMSException {
    if (!isOpen) {
      new Requests(this).checkSupport();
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

  Branches branches() {
    return branches;
  }

  Branches.Key keyOf(BranchId id) {
    return new Branches.Key(getConfiguredURI(), getUsername(), id);
  }

  void watchTimeout(Branch branch) {
    unprepared.add(branch);
  }

  void cancelTimeout(Branch branch) {
    unprepared.remove(branch);
  }

  private void release() {
    timer.shutdown();
    Failures.close(decisions);
  }

  /** Pools and recovery then replace both connections. The reverse does not apply: decisions outlive a failure of this one. */
  private void onDecisionsError(JMSException error) {
    if (decisions.isFailed() && !isFailed() && !isClosed()) {
      onConnectionFailure(new ProviderIOException("the connection for XA decisions was lost", error));
    }
  }

  /** Each rollback gets a thread, because it may have to wait for its session. */
  private void checkTimeouts() {
    unprepared.forEach(branch -> branch.checkTimeout(rollback -> THREADS.newThread(rollback).start()));
  }
}
