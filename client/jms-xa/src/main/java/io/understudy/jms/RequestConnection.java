package io.understudy.jms;

import jakarta.jms.JMSException;
import java.net.URI;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.qpid.jms.JmsConnection;
import org.apache.qpid.jms.JmsDestination;
import org.apache.qpid.jms.JmsSession;
import org.apache.qpid.jms.meta.JmsConnectionInfo;
import org.apache.qpid.jms.policy.JmsPresettlePolicy;
import org.apache.qpid.jms.provider.Provider;

/** A connection that can carry XA requests: it gets their answers, and counts the reconnects that may lose one. */
class RequestConnection extends JmsConnection {
  private final AtomicLong interruptions = new AtomicLong();

  RequestConnection(JmsConnectionInfo info, Provider provider) throws JMSException {
    super(info, provider);
    setPresettlePolicy(new Presettling(getPresettlePolicy()));
  }

  @Override
  public void onConnectionInterrupted(URI uri) {
    interruptions.incrementAndGet();
    super.onConnectionInterrupted(uri);
  }

  /** How often the failover transport has lost its connection. */
  long interruptions() {
    return interruptions.get();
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
