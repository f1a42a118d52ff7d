package io.understudy.jms;

import jakarta.jms.JMSException;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;

/** Ties a session to at most one unprepared {@link Branch}, and passes the decisions about prepared ones to the broker. */
final class SessionResource implements XAResource {
  /** As in the broker. */
  private static final int DEFAULT_TIMEOUT_SECONDS = 300;
  /** For work outside a transaction. The broker does not keep the XID of a commit in one phase. */
  private static final BranchId ALONE = new BranchId("0:00:");

  private final UnderstudyXAConnection connection;
  private final UnderstudyXASession session;
  private volatile int timeoutSeconds = DEFAULT_TIMEOUT_SECONDS;
  /** Changed under the branch's lock. */
  private volatile Branch branch;
  /** Another thread has rolled back the last branch, so the application may believe that it is still in it. */
  private volatile boolean wasReaped;
  private volatile boolean isClosed;

  SessionResource(UnderstudyXAConnection connection, UnderstudyXASession session) {
    this.connection = connection;
    this.session = session;
  }

  @Override
  public synchronized void start(Xid xid, int flags) throws XAException {
    BranchId id = BranchId.of(xid);
    switch (flags) {
      case TMNOFLAGS -> connection.branches().add(begin(id));
      case TMJOIN -> join(require(id));
      case TMRESUME -> require(id).resume(this);
      default -> throw invalidFlags(flags);
    }
  }

  @Override
  public void end(Xid xid, int flags) throws XAException {
    if (flags != TMSUCCESS && flags != TMFAIL && flags != TMSUSPEND) {
      throw invalidFlags(flags);
    }
    require(BranchId.of(xid)).end(this, flags);
  }

  @Override
  public int prepare(Xid xid) throws XAException {
    return require(BranchId.of(xid)).finish("prepare");
  }

  @Override
  public void commit(Xid xid, boolean onePhase) throws XAException {
    BranchId id = BranchId.of(xid);
    if (onePhase) {
      require(id).finish("commit-one-phase");
    } else if (own(id) != null) {
      throw Failures.of(XAException.XAER_PROTO, "the branch is not prepared");
    } else {
      connection.requests().decide("commit", id);
    }
  }

  /** Takes no lock but that of the branch in question, because a blocked send holds those of its session and branch. */
  @Override
  public void rollback(Xid xid) throws XAException {
    BranchId id = BranchId.of(xid);
    Branch unprepared = find(id);
    if (unprepared == null || !unprepared.rollBack()) {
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

  /** A manager that asks then gives each session its own branch, so that all of them can receive. */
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

  /** Adds a send to the branch. Without a branch, it is committed at once. */
  synchronized void send(Work work, boolean isSynchronous) throws JMSException {
    Branch current = branchForWork();
    if (current != null) {
      current.perform(this, work, false);
    } else if (isSynchronous) {
      performAlone(work, false);
    } else {
      throw new Refusal("on an XA session, a send with a CompletionListener needs a transaction");
    }
  }

  /** Adds an acknowledgement to the branch. Without a branch, it is committed at once. */
  synchronized void acknowledge(Work work) throws JMSException {
    Branch current = branchForWork();
    if (current != null) {
      current.perform(this, work, true);
    } else {
      performAlone(work, true);
    }
  }

  /** See {@link Branch#transfer}. The work of {@link #send} calls this. */
  boolean transfer(EncodedMessage message, Work own) throws JMSException {
    return branch.transfer(session, message, own);
  }

  /** Returns whether the session has to stay open, because it holds the work of a branch. */
  synchronized boolean deferClose() {
    isClosed = true;
    Branch current = branch;
    return current != null && current.isHeldBy(this);
  }

  UnderstudyXASession session() {
    return session;
  }

  long interruptions() {
    return connection.interruptions();
  }

  void enter(Branch entered) {
    branch = entered;
    wasReaped = false;
    connection.watchTimeout(entered);
  }

  void leave(Branch left, boolean isReaped) {
    cancelTimeout(left);
    if (branch == left) {
      // In this order, work that finds no branch knows why.
      wasReaped = isReaped;
      branch = null;
    }
  }

  void cancelTimeout(Branch watched) {
    connection.cancelTimeout(watched);
  }

  /** The session no longer holds a branch's work. */
  void releaseSession() {
    session.closeRelays();
    if (isClosed) {
      session.closeNow();
    }
  }

  /** Returns null outside a transaction. */
  private Branch branchForWork() throws Refusal {
    Branch current = branch;
    if (isClosed) {
      throw new Refusal("the session is closed");
    } else if (current == null && wasReaped) {
      throw new Refusal("the transaction manager has rolled back the session's transaction; begin another");
    }
    return current;
  }

  private Branch begin(BranchId id) throws XAException {
    if (own(id) != null) {
      throw Failures.of(XAException.XAER_DUPID, "the branch has been started already");
    }
    makeAvailable();
    Branch begun = new Branch(connection.branches(), connection.keyOf(id), timeoutSeconds);
    begun.begin(this);
    return begun;
  }

  private void join(Branch joined) throws XAException {
    if (joined != branch) {
      makeAvailable();
    }
    joined.join(this);
  }

  private void makeAvailable() throws XAException {
    Branch current = branch;
    if (current != null && !current.abandon(this)) {
      String text = "the session has the unprepared branch " + current.id() + "; use another session";
      throw Failures.of(XAException.XAER_PROTO, text);
    }
    if (session.getTransactionContext().isInDoubt()) {
      session.discard();
    }
    if (isClosed || session.isClosed() || connection.isFailed()) {
      throw Failures.of(XAException.XAER_RMFAIL, "the session is closed");
    }
  }

  private void performAlone(Work work, boolean isReceive) throws JMSException {
    try {
      Branch alone = begin(ALONE);
      try {
        alone.perform(this, work, isReceive);
        alone.end(this, TMSUCCESS);
        alone.finish("commit-one-phase");
      } finally {
        alone.rollBack();
      }
    } catch (XAException error) {
      throw new JMSException(error.getMessage(), Integer.toString(error.errorCode), error);
    }
  }

  private Branch own(BranchId id) {
    Branch current = branch;
    return current != null && current.id().equals(id) ? current : null;
  }

  /** Atomikos rolls a branch back through the last resource that it has tried to join, even if that has failed. */
  private Branch find(BranchId id) {
    Branch current = own(id);
    return current != null ? current : connection.branches().find(connection.keyOf(id));
  }

  private Branch require(BranchId id) throws XAException {
    Branch found = find(id);
    if (found == null) {
      throw Failures.noUnpreparedBranch(id);
    }
    return found;
  }

  private static XAException invalidFlags(int flags) {
    return Failures.of(XAException.XAER_INVAL, "invalid flags 0x" + Integer.toHexString(flags));
  }
}
