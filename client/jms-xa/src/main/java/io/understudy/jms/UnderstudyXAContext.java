package io.understudy.jms;

import jakarta.jms.IllegalStateRuntimeException;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.XAJMSContext;
import javax.transaction.xa.XAResource;
import org.apache.qpid.jms.JmsContext;
import org.apache.qpid.jms.exceptions.JmsExceptionSupport;

/** The simplified API on one XA session. */
final class UnderstudyXAContext extends JmsContext implements XAJMSContext {
  private final UnderstudyXAConnection connection;

  UnderstudyXAContext(UnderstudyXAConnection connection) {
    super(connection, SESSION_TRANSACTED);
    this.connection = connection;
  }

  @Override
  public JMSContext getContext() {
    return this;
  }

  @Override
  public XAResource getXAResource() {
    try {
      return connection.contextSession().getXAResource();
    } catch (JMSException error) {
      throw JmsExceptionSupport.createRuntimeException(error);
    }
  }

  @Override
  public JMSContext createContext(int sessionMode) {
    throw new IllegalStateRuntimeException("an XA context cannot share its connection; create one with the factory");
  }
}
