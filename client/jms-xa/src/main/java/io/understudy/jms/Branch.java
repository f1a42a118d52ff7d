package io.understudy.jms;

import jakarta.jms.JMSException;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;

/**
 * An unprepared branch, and the XA states of the sessions that have started or joined it. The broker learns of a branch when it
 * is prepared.
 *
 * <p>All its work is in the local transaction of one session, the <em>holder</em>, so the broker prepares it in one step. The
 * other sessions' sends go through the holder. An acknowledgement cannot, so the session that receives becomes the holder.
 *
 * <p>A resource takes this lock while it holds its own, and never the reverse.
 */
final class Branch {
  private final Branches branches;
  private final Branches.Key key;
  private final int timeoutSeconds;
  private final long startedNanos = System.nanoTime();
  private final AtomicBoolean isExpiring = new AtomicBoolean();
  private final Map<SessionResource, Member> members = new HashMap<>();
  private final SendLog sends = new SendLog();
  /** Null while the branch has no work. */
  private Member holder;
  private boolean hasReceived;
  /** Why it can only be rolled back. */
  private XAException failure;

  Branch(Branches branches, Branches.Key key, int timeoutSeconds) {
    this.branches = branches;
    this.key = key;
    this.timeoutSeconds = timeoutSeconds;
  }

  Branches.Key key() {
    return key;
  }

  BranchId id() {
    return key.id();
  }

  synchronized void begin(SessionResource resource) {
    members.put(resource, new Member(resource));
    resource.enter(this);
  }

  synchronized void join(SessionResource resource) throws XAException {
    requireUnfinished();
    if (members.containsKey(resource)) {
      activate(require(resource, EnumSet.of(State.ENDED, State.ACTIVE)));
    } else if (failure != null) {
      throw failure;
    } else {
      begin(resource);
    }
  }

  synchronized void resume(SessionResource resource) throws XAException {
    activate(require(resource, EnumSet.of(State.SUSPENDED)));
  }

  synchronized void end(SessionResource resource, int flags) throws XAException {
    boolean suspends = flags == XAResource.TMSUSPEND;
    Member member = require(resource, suspends ? EnumSet.of(State.ACTIVE) : EnumSet.of(State.ACTIVE, State.SUSPENDED));
    member.state = suspends ? State.SUSPENDED : State.ENDED;
    if (flags == XAResource.TMFAIL) {
      fail(XAException.XA_RBROLLBACK, "the branch was ended with TMFAIL");
    }
  }

  /** Frees the session for another branch, unless the manager may still need it for this one. */
  synchronized boolean abandon(SessionResource resource) {
    if (members.containsKey(resource) && (failure == null || holder != null)) {
      return false;
    }
    members.remove(resource);
    resource.leave(this, false);
    if (members.isEmpty()) {
      dissolve(false);
    }
    return true;
  }

  synchronized void perform(SessionResource resource, Work work, boolean isReceive) throws JMSException {
    Member member = members.get(resource);
    if (member == null) {
      throw new Refusal("the session's transaction has ended; begin another");
    }
    checkConnection(member);
    checkConnection(holder);
    if (failure != null) {
      throw new Refusal(failure.getMessage());
    } else if (member.state != State.ACTIVE) {
      throw new Refusal("the session's branch is " + member.state + "; use another session");
    }
    member.thread = Thread.currentThread();
    if (holder == null) {
      holder = member;
    } else if (isReceive && holder != member) {
      moveWorkTo(member);
    }
    if (isReceive) {
      hasReceived = true;
      sends.drop();
    }
    work.run();
  }

  /** Part of a send's work. Runs {@code own} if the session is the holder. Otherwise relays the message, and returns false. */
  synchronized boolean transfer(UnderstudyXASession session, EncodedMessage message, Work own) throws JMSException {
    boolean isHolder = holder.session() == session;
    if (isHolder) {
      own.run();
    } else {
      holder.session().relay(message);
    }
    sends.add(message);
    return isHolder;
  }

  synchronized boolean isHeldBy(SessionResource resource) {
    return holder != null && holder.resource == resource;
  }

  /** Prepares the branch or commits it in one phase, as the broker's request {@code verb} says. */
  synchronized int finish(String verb) throws XAException {
    requireUnfinished();
    for (SessionResource resource : members.keySet()) {
      require(resource, EnumSet.of(State.ENDED));
    }
    long seconds = remainingSeconds();
    if (seconds <= 0) {
      timeOut();
    }
    checkConnection(holder);
    try {
      if (failure != null) {
        discardWork();
        throw failure;
      }
      return holder == null ? XAResource.XA_RDONLY : submit(verb + " " + id() + " " + seconds);
    } finally {
      dissolve(false);
    }
  }

  /** Returns false if the branch has been prepared or has ended meanwhile. */
  synchronized boolean rollBack() {
    if (members.isEmpty()) {
      return false;
    }
    discardWork();
    dissolve(true);
    return true;
  }

  /** Releases an overdue branch's messages. The branch stays until the manager has learnt of that. */
  void checkTimeout(Executor executor) {
    if (remainingSeconds() <= 0 && !isExpiring.getAndSet(true)) {
      executor.execute(this::expire);
    }
  }

  private synchronized void expire() {
    timeOut();
    discardWork();
    members.keySet().forEach(resource -> resource.cancelTimeout(this));
  }

  private void activate(Member member) throws XAException {
    if (failure != null) {
      throw failure;
    }
    member.state = State.ACTIVE;
    member.thread = Thread.currentThread();
  }

  /** Repeats the sends in the receiver's transaction, and rolls back the transaction that had them. */
  private void moveWorkTo(Member receiver) throws Refusal {
    if (hasReceived) {
      throw new Refusal("another session has received in this branch; receive in only one of its sessions");
    } else if (!sends.isComplete()) {
      throw new Refusal("another session has sent over " + (SendLog.MAX_BYTES >> 20) + " MiB in this branch; receive first");
    }
    discardWork();
    holder = receiver;
    try {
      for (EncodedMessage message : sends.messages()) {
        receiver.session().relay(message);
      }
    } catch (JMSException | RuntimeException error) {
      failure = Failures.of(XAException.XA_RBROLLBACK, "the branch's sends could not be moved to its receiver", error);
      throw new Refusal(failure.getMessage());
    }
  }

  /** Qpid silently drops the work of a transaction that it calls in doubt. */
  private void checkConnection(Member member) {
    if (member != null && (member.hasReconnected() || member.session().getTransactionContext().isInDoubt())) {
      fail(XAException.XA_RBCOMMFAIL, "the connection was lost during the branch");
    }
  }

  private int submit(String request) throws XAException {
    int vote = XAResource.XA_OK;
    try {
      holder.session().finish(request);
    } catch (XAException answer) {
      if (answer.errorCode != XAResource.XA_RDONLY) {
        throw answer;
      }
      vote = XAResource.XA_RDONLY;
    }
    // The answer might be about a transaction on the new connection, which lacks the work.
    if (holder.hasReconnected()) {
      throw Failures.of(XAException.XAER_RMFAIL, "the connection was lost during the request");
    }
    return vote;
  }

  private void discardWork() {
    if (holder == null) {
      return;
    }
    // Qpid fails the requests of an interrupted thread, such as a cancelled task or a slow reaper.
    boolean wasInterrupted = Thread.interrupted();
    if (holder.thread == Thread.currentThread()) {
      holder.session().discard();
    } else {
      holder.session().abort();
    }
    releaseHolder();
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private void releaseHolder() {
    if (holder != null) {
      holder.resource.releaseSession();
      holder = null;
    }
  }

  private void dissolve(boolean isRollback) {
    releaseHolder();
    sends.drop();
    members.forEach((resource, member) -> resource.leave(this, isRollback && member.thread != Thread.currentThread()));
    members.clear();
    branches.remove(this);
  }

  private void requireUnfinished() throws XAException {
    if (members.isEmpty()) {
      throw Failures.noUnpreparedBranch(id());
    }
  }

  private Member require(SessionResource resource, Set<State> allowed) throws XAException {
    Member member = members.get(resource);
    if (member == null) {
      throw Failures.noUnpreparedBranch(id());
    } else if (!allowed.contains(member.state)) {
      throw Failures.of(XAException.XAER_PROTO, "the branch is " + member.state + ", but must be one of " + allowed);
    }
    return member;
  }

  private long remainingSeconds() {
    return timeoutSeconds - TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - startedNanos);
  }

  private void timeOut() {
    fail(XAException.XA_RBTIMEOUT, "the branch was not prepared within " + timeoutSeconds + " s");
  }

  private void fail(int code, String text) {
    failure = failure == null ? Failures.of(code, text) : failure;
  }

  private enum State { ACTIVE, SUSPENDED, ENDED }

  /** A session's part in the branch. */
  private static final class Member {
    private final SessionResource resource;
    /** The connection's count when the session entered the branch. */
    private final long interruptions;
    private State state = State.ACTIVE;
    /** The application's thread that used the session last. */
    private Thread thread = Thread.currentThread();

    Member(SessionResource resource) {
      this.resource = resource;
      interruptions = resource.interruptions();
    }

    UnderstudyXASession session() {
      return resource.session();
    }

    boolean hasReconnected() {
      return interruptions != resource.interruptions();
    }
  }
}
