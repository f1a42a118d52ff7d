import static javax.transaction.xa.XAResource.TMNOFLAGS;
import static javax.transaction.xa.XAResource.TMSUCCESS;

import jakarta.jms.JMSException;
import jakarta.jms.MessageProducer;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import javax.transaction.xa.Xid;
import org.junit.jupiter.api.Test;

/** Needs a broker of its own, with so little memory that prepared branches raise the alarm. */
final class XaAlarmTests extends XaFixture {
  @Test
  void decisionsPassABlockedBranchAndEndTheAlarm() throws Exception {
    work();
    prepare();
    FutureTask<Void> blocked = prepareUntilBlocked();
    resource.commit(xid, false);
    expect(output, "b");
    List<Xid> large = recover();
    check(!blocked.isDone(), "the last branch is not blocked");
    for (Xid each : large) {
      resource.rollback(each);
    }
    blocked.get();
    equal(1, recover().size());
  }

  @Override
  void connectXa(String url) throws JMSException {
    super.connectXa(url + "?jms.sendTimeout=40000&jms.requestTimeout=40000");
  }

  private FutureTask<Void> prepareUntilBlocked() throws Exception {
    // A producer created during the alarm would get no credit, and so would not block the connection.
    MessageProducer producer = xa.createProducer(target);
    for (int number = 1;; number++) {
      Xid next = xid(number);
      FutureTask<Void> branch = inThread(() -> {
        resource.start(next, TMNOFLAGS);
        producer.send(xa.createTextMessage("x".repeat(500_000)));
        resource.end(next, TMSUCCESS);
        resource.prepare(next);
      });
      try {
        branch.get(5, TimeUnit.SECONDS);
      } catch (TimeoutException blocked) {
        return branch;
      }
      // The broker measures its memory at intervals, and must do so before the limit on prepared bytes is reached.
      Thread.sleep(50);
    }
  }
}
