package io.understudy.jms;

import jakarta.jms.JMSException;
import jakarta.jms.XAConnection;
import jakarta.jms.XAConnectionFactory;
import jakarta.jms.XAJMSContext;
import java.net.URI;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.apache.qpid.jms.exceptions.JmsExceptionSupport;
import org.apache.qpid.jms.meta.JmsConnectionInfo;
import org.apache.qpid.jms.provider.Provider;

/**
 * Adds XA to Qpid JMS. It has the URIs and bean properties of Qpid's factory, such as {@code remoteURI}, {@code username} and
 * {@code password}.
 */
public class UnderstudyXAConnectionFactory extends JmsConnectionFactory implements XAConnectionFactory {
  private static final long serialVersionUID = 1;

  /** Created on first use, which also covers a deserialized factory. */
  private transient Branches branches;

  public UnderstudyXAConnectionFactory() {}

  public UnderstudyXAConnectionFactory(String uri) {
    super(uri);
  }

  public UnderstudyXAConnectionFactory(String username, String password, String uri) {
    super(username, password, uri);
  }

  @Override
  public XAConnection createXAConnection() throws JMSException {
    return createXAConnection(getUsername(), getPassword());
  }

  @Override
  public XAConnection createXAConnection(String username, String password) throws JMSException {
    return connect(username, password, false);
  }

  @Override
  public XAJMSContext createXAContext() {
    return createXAContext(getUsername(), getPassword());
  }

  @Override
  public XAJMSContext createXAContext(String username, String password) {
    try {
      return new UnderstudyXAContext(connect(username, password, true));
    } catch (JMSException error) {
      throw JmsExceptionSupport.createRuntimeException(error);
    }
  }

  private UnderstudyXAConnection connect(String username, String password, boolean forContext) throws JMSException {
    RequestConnection decisions = connectForDecisions(username, password);
    UnderstudyXAConnection connection = null;
    try {
      JmsConnectionInfo info = configureConnectionInfo(username, password);
      Provider provider = createProvider(URI.create(getRemoteURI()));
      connection = new UnderstudyXAConnection(info, provider, decisions, branches(), forContext);
      connection.setExceptionListener(getExceptionListener());
      provider.connect(info);
      if (info.isExplicitClientID() || !info.isAwaitClientID()) {
        connection.open();
      }
      return connection;
    } catch (Exception error) {
      Failures.close(connection == null ? decisions : connection);
      throw JmsExceptionSupport.create(error);
    }
  }

  private synchronized Branches branches() {
    if (branches == null) {
      branches = new Branches();
    }
    return branches;
  }

  /** Connects at once, so that a connection limit or an expired password cannot refuse it after a prepare. */
  private RequestConnection connectForDecisions(String username, String password) throws JMSException {
    RequestConnection connection = null;
    try {
      JmsConnectionInfo info = configureConnectionInfo(username, password);
      info.setClientId(getClientIdGenerator().generateId(), false);
      info.setUseDaemonThread(true);
      Provider provider = createProvider(URI.create(getRemoteURI()));
      connection = new RequestConnection(info, provider);
      provider.connect(info);
      connection.start();
      return connection;
    } catch (Exception error) {
      if (connection != null) {
        Failures.close(connection);
      }
      throw JmsExceptionSupport.create(error);
    }
  }
}
