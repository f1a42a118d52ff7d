package io.understudy.jms;

import jakarta.jms.IllegalStateException;
import jakarta.jms.JMSException;
import java.util.EnumSet;
import java.util.Set;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;

/** The XA states of a session's one unprepared branch. The broker learns of a branch when it is prepared. */
final class SessionResource implements XAResource {
  /** As in the broker. */
  private static final int DEFAULT_TIMEOUT_SECONDS = 300;

  private final UnderstudyXAConnection connection;
  private final UnderstudyXASession session;
  private volatile int timeoutSeconds = DEFAULT_TIMEOUT_SECONDS;
  /** Changed under the lock. */
  private volatile Branch branch;
  /** Another thread has rolled back the last branch, so the application may believe that it is still in it. */
  private boolean wasReaped;
  private boolean isClosed;

  SessionResource(UnderstudyXAConnection connection, UnderstudyXASession session) {
    this.connection = connection;
    this.session = session;
  }

  @Override
  public synchronized void start(Xid xid, int flags) throws XAException {
    BranchId id = BranchId.of(xid);
    switch (flags) {
      case TMNOFLAGS -> begin(id);
      case TMJOIN, TMRESUME -> {
        require(id, flags == TMJOIN ? EnumSet.of(State.ENDED, State.ACTIVE) : EnumSet.of(State.SUSPENDED));
        if (branch.failure != null) {
          throw branch.failure;
        }
        branch.state = State.ACTIVE;
        branch.thread = Thread.currentThread();
      }
      default -> throw invalidFlags(flags);
    }
  }

  @Override
  public synchronized void end(Xid xid, int flags) throws XAException {
    if (flags != TMSUCCESS && flags != TMFAIL && flags != TMSUSPEND) {
      throw invalidFlags(flags);
    }
    require(BranchId.of(xid), flags == TMSUSPEND ? EnumSet.of(State.ACTIVE) : EnumSet.of(State.ACTIVE, State.SUSPENDED));
    branch.state = flags == TMSUSPEND ? State.SUSPENDED : State.ENDED;
    if (flags == TMFAIL) {
      branch.fail(XAException.XA_RBROLLBACK, "the branch was ended with TMFAIL");
    }
  }

  @Override
  public int prepare(Xid xid) throws XAException {
    return finish("prepare", BranchId.of(xid));
  }

  @Override
  public void commit(Xid xid, boolean onePhase) throws XAException {
    BranchId id = BranchId.of(xid);
    if (onePhase) {
      finish("commit-one-phase", id);
    } else if (has(id)) {
      throw Failures.of(XAException.XAER_PROTO, "the branch is not prepared");
    } else {
      connection.requests().decide("commit", id);
    }
  }

  @Override
  public void rollback(Xid xid) throws XAException {
    BranchId id = BranchId.of(xid);
    // A decision about another branch must not wait for the lock, which a blocked send holds.
    if (!has(id) || !rollBackUnprepared(id)) {
      connection.requests().decide("rollback", id);
    }
  }

  @Override
  public void forget(Xid xid) throws XAException {
    connection.requests().decide("forget", BranchId.of(xid));
  }

  /** The start of a scan returns every branch. */
  @Override
  public Xid[] recover(int flags) throws XAException {
    if ((flags & ~(TMSTARTRSCAN | TMENDRSCAN)) != 0) {
      throw invalidFlags(flags);
    }
    return (flags & TMSTARTRSCAN) == 0 ? new Xid[0] : connection.requests().recover();
  }

  /** Sessions cannot share a branch, so the manager has to give each its own. */
  @Override
  public boolean isSameRM(XAResource other) {
    return other == this;
  }

  @Override
  public int getTransactionTimeout() {
    return timeoutSeconds;
  }

  @Override
  public boolean setTransactionTimeout(int seconds) throws XAException {
    if (seconds < 0) {
      throw Failures.of(XAException.XAER_INVAL, "a timeout cannot be negative");
    }
    timeoutSeconds = seconds == 0 ? DEFAULT_TIMEOUT_SECONDS : seconds;
    return true;
  }

  /** Adds the work to the branch. Without a branch, it is committed at once. */
  synchronized void perform(Work work, boolean isSynchronous) throws JMSException {
    checkConnection();
    if (isClosed) {
      throw new Refusal("the session is closed");
    } else if (branch == null && wasReaped) {
      throw new Refusal("the transaction manager has rolled back the session's transaction; begin another");
    } else if (branch == null && !isSynchronous) {
      throw new Refusal("on an XA session, a send with a CompletionListener needs a transaction");
    } else if (branch == null) {
      performAlone(work);
    } else if (branch.failure != null) {
      throw new Refusal(branch.failure.getMessage());
    } else if (branch.state != State.ACTIVE) {
      throw new Refusal("the session's branch is " + branch.state + "; use another session");
    } else {
      branch.hasWork = true;
      branch.thread = Thread.currentThread();
      work.run();
    }
  }

  /** Returns whether the session has to stay open until its branch is prepared or rolled back. */
  synchronized boolean deferClose() {
    isClosed = true;
    return branch != null && branch.hasWork;
  }

  /** Releases an overdue branch's messages. The branch stays until the manager has learnt of that. */
  void checkTimeout(Executor executor) {
    Branch seen = branch;
    if (seen != null && !seen.isExpiring && seen.remainingSeconds() <= 0) {
      seen.isExpiring = true;
      executor.execute(() -> expire(seen));
    }
  }

  private synchronized void expire(Branch overdue) {
    if (branch == overdue) {
      branch.timeOut();
      discardWork();
      release();
    }
  }

  /** Qpid silently drops the work of a transaction that it calls in doubt. */
  private void checkConnection() {
    if (branch != null && (branch.interruptions != connection.interruptions() || session.getTransactionContext().isInDoubt())) {
      branch.fail(XAException.XA_RBCOMMFAIL, "the connection was lost during the branch");
    }
  }

  private void begin(BranchId id) throws XAException {
    if (has(id)) {
      throw Failures.of(XAException.XAER_DUPID, "the branch has been started already");
    } else if (branch != null && (branch.failure == null || branch.hasWork)) {
      throw Failures.of(XAException.XAER_PROTO, "the session has the unprepared branch " + branch.id + "; use another session");
    }
    if (session.getTransactionContext().isInDoubt()) {
      session.discard();
    }
    if (isClosed || session.isClosed() || connection.isFailed()) {
      throw Failures.of(XAException.XAER_RMFAIL, "the session is closed");
    }
    branch = new Branch(id, timeoutSeconds, connection.interruptions());
    wasReaped = false;
    connection.watchTimeout(this);
  }

  private void performAlone(Work work) throws JMSException {
    // The broker does not keep the XID of a commit in one phase.
    BranchId id = new BranchId("0:00:");
    try {
      begin(id);
      perform(work, true);
      end(id, TMSUCCESS);
      commit(id, true);
    } catch (XAException error) {
      throw new JMSException(error.getMessage(), Integer.toString(error.errorCode), error);
    } finally {
      rollBackUnprepared(id);
    }
  }

  private synchronized int finish(String verb, BranchId id) throws XAException {
    require(id, EnumSet.of(State.ENDED));
    long seconds = branch.remainingSeconds();
    if (seconds <= 0) {
      branch.timeOut();
    } else if (branch.hasWork) {
      checkConnection();
    }
    try {
      if (branch.failure != null) {
        discardWork();
        throw branch.failure;
      }
      return branch.hasWork ? submit(verb + " " + id + " " + seconds) : XA_RDONLY;
    } finally {
      branch = null;
      release();
    }
  }

  private int submit(String request) throws XAException {
    int vote = XA_OK;
    try {
      session.finish(request);
    } catch (XAException answer) {
      if (answer.errorCode != XA_RDONLY) {
        throw answer;
      }
      vote = XA_RDONLY;
    }
    // The answer might be about a transaction on the new connection, which lacks the work.
    if (branch.interruptions != connection.interruptions()) {
      throw Failures.of(XAException.XAER_RMFAIL, "the connection was lost during the request");
    }
    return vote;
  }

  private synchronized boolean rollBackUnprepared(BranchId id) {
    if (!has(id)) {
      return false;
    }
    wasReaped = branch.thread != Thread.currentThread();
    discardWork();
    branch = null;
    release();
    return true;
  }

  private void discardWork() {
    // Qpid fails the requests of an interrupted thread, such as a cancelled task or a slow reaper.
    boolean wasInterrupted = Thread.interrupted();
    if (branch.hasWork && branch.thread == Thread.currentThread()) {
      session.discard();
    } else if (branch.hasWork) {
      session.abort();
    }
    branch.hasWork = false;
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private void release() {
    connection.cancelTimeout(this);
    if (isClosed) {
      session.closeNow();
    }
  }

  private boolean has(BranchId id) {
    Branch seen = branch;
    return seen != null && seen.id.equals(id);
  }

  private void require(BranchId id, Set<State> allowed) throws XAException {
    if (!has(id)) {
      throw Failures.of(XAException.XAER_NOTA, "this session has no unprepared branch " + id);
    } else if (!allowed.contains(branch.state)) {
      throw Failures.of(XAException.XAER_PROTO, "the branch is " + branch.state + ", but must be one of " + allowed);
    }
  }

  private static XAException invalidFlags(int flags) {
    return Failures.of(XAException.XAER_INVAL, "invalid flags 0x" + Integer.toHexString(flags));
  }

  /** A send or an acknowledgement. */
  interface Work {
    void run() throws JMSException;
  }

  /** The work has not been started. */
  static final class Refusal extends IllegalStateException {
    private static final long serialVersionUID = 1;

    Refusal(String reason) {
      super(reason);
    }
  }

  private enum State { ACTIVE, SUSPENDED, ENDED }

  private static final class Branch {
    private final BranchId id;
    private final int timeoutSeconds;
    /** The connection's count at the start. */
    private final long interruptions;
    private final long startedNanos = System.nanoTime();
    private State state = State.ACTIVE;
    /** The application's thread that used it last. */
    private Thread thread = Thread.currentThread();
    private boolean hasWork;
    /** Only the timer's thread uses this. */
    private boolean isExpiring;
    /** Why it can only be rolled back. */
    private XAException failure;

    Branch(BranchId id, int timeoutSeconds, long interruptions) {
      this.id = id;
      this.timeoutSeconds = timeoutSeconds;
      this.interruptions = interruptions;
    }

    long remainingSeconds() {
      return timeoutSeconds - TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - startedNanos);
    }

    void timeOut() {
      fail(XAException.XA_RBTIMEOUT, "the branch was not prepared within " + timeoutSeconds + " s");
    }

    void fail(int code, String text) {
      failure = failure == null ? Failures.of(code, text) : failure;
    }
  }
}
