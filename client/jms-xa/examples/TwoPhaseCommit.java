import static javax.transaction.xa.XAResource.TMENDRSCAN;
import static javax.transaction.xa.XAResource.TMNOFLAGS;
import static javax.transaction.xa.XAResource.TMSTARTRSCAN;
import static javax.transaction.xa.XAResource.TMSUCCESS;

import io.understudy.jms.UnderstudyXAConnectionFactory;
import jakarta.jms.JMSConsumer;
import jakarta.jms.XAConnectionFactory;
import jakarta.jms.XAJMSContext;
import java.util.UUID;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;

/**
 * Prepares a message, disconnects, and commits it from another connection. In an application, a transaction manager makes the
 * calls to the XAResource. The arguments are the broker's URI, a user and a password.
 */
final class TwoPhaseCommit {
  public static void main(String[] arguments) throws XAException {
    XAConnectionFactory factory = new UnderstudyXAConnectionFactory(arguments[1], arguments[2], arguments[0]);
    Xid xid = new Id(1, UUID.randomUUID().toString().getBytes(), new byte[] {1});

    try (XAJMSContext context = factory.createXAContext()) {
      XAResource resource = context.getXAResource();
      resource.start(xid, TMNOFLAGS);
      context.createProducer().send(context.createQueue("xa-example"), "hello");
      resource.end(xid, TMSUCCESS);
      resource.prepare(xid);
    }

    try (XAJMSContext context = factory.createXAContext()) {
      JMSConsumer consumer = context.createConsumer(context.createQueue("xa-example"));
      System.out.println("in doubt: " + context.getXAResource().recover(TMSTARTRSCAN | TMENDRSCAN).length);
      System.out.println("before the commit: " + consumer.receiveBodyNoWait(String.class));
      context.getXAResource().commit(xid, false);
      System.out.println("after the commit: " + consumer.receiveBody(String.class, 10_000));
    }
  }

  private record Id(int getFormatId, byte[] getGlobalTransactionId, byte[] getBranchQualifier) implements Xid {}
}
