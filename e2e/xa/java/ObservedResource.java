import java.util.function.Consumer;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.jboss.tm.XAResourceWrapper;

/** Reports steps such as "before-broker-prepare" to an observer, which may block. It changes no call or result. */
record ObservedResource(String name, XAResource resource, Consumer<String> observer) implements XAResourceWrapper {
  private interface Call {
    void run() throws XAException;
  }

  private void observe(String operation, Call call) throws XAException {
    String step = name + "-" + operation;
    observer.accept("before-" + step);
    try {
      call.run();
    } catch (XAException error) {
      observer.accept("failed-" + step + "(" + error.errorCode + ")");
      throw error;
    }
    observer.accept("after-" + step);
  }

  @Override
  public void start(Xid xid, int flags) throws XAException {
    observe("start", () -> resource.start(xid, flags));
  }

  @Override
  public void end(Xid xid, int flags) throws XAException {
    observe("end", () -> resource.end(xid, flags));
  }

  @Override
  public int prepare(Xid xid) throws XAException {
    int[] vote = new int[1];
    observe("prepare", () -> vote[0] = resource.prepare(xid));
    return vote[0];
  }

  @Override
  public void commit(Xid xid, boolean onePhase) throws XAException {
    observe("commit", () -> resource.commit(xid, onePhase));
  }

  @Override
  public void rollback(Xid xid) throws XAException {
    observe("rollback", () -> resource.rollback(xid));
  }

  @Override
  public void forget(Xid xid) throws XAException {
    observe("forget", () -> resource.forget(xid));
  }

  @Override
  public Xid[] recover(int flags) throws XAException {
    return resource.recover(flags);
  }

  @Override
  public boolean isSameRM(XAResource other) throws XAException {
    return other instanceof ObservedResource observed && resource.isSameRM(observed.resource);
  }

  @Override
  public int getTransactionTimeout() throws XAException {
    return resource.getTransactionTimeout();
  }

  @Override
  public boolean setTransactionTimeout(int seconds) throws XAException {
    return resource.setTransactionTimeout(seconds);
  }

  @Override
  public XAResource getResource() {
    return resource;
  }

  @Override
  public String getProductName() {
    return name;
  }

  @Override
  public String getProductVersion() {
    return "";
  }

  @Override
  public String getJndiName() {
    return name;
  }
}
