import com.arjuna.ats.jta.transaction.Transaction;
import io.understudy.jms.UnderstudyXAConnectionFactory;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.XASession;
import jakarta.transaction.RollbackException;
import jakarta.transaction.TransactionManager;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.postgresql.xa.PGXADataSource;

/**
 * The process with the transaction manager. A transfer takes a request from a queue, inserts a row and sends a receipt.
 *
 * <p>Each input line "JOB URI PAUSE COMMAND..." starts a job with its own thread and connections. It prints "JOB STEP" at
 * each step, and waits at the step PAUSE for the line "resume". Its first error ends it.
 */
public final class TransferApplication {
  private static final TransactionManager MANAGER = Narayana.start();
  private static final PGXADataSource DATABASE = new PGXADataSource();
  private static final int RECEIVE_TIMEOUT_MS = 30_000;

  private final String job;
  private final String pause;
  private final CompletableFuture<Void> resumed;

  private TransferApplication(String job, String pause, CompletableFuture<Void> resumed) {
    this.job = job;
    this.pause = pause;
    this.resumed = resumed;
  }

  public static void main(String[] arguments) {
    DATABASE.setUrl(arguments[0]);
    var resumed = new CompletableFuture<Void>();
    for (var input = new Scanner(System.in); input.hasNextLine(); ) {
      List<String> words = List.of(input.nextLine().split(" "));
      if (words.get(0).equals("resume")) {
        resumed.complete(null);
        resumed = new CompletableFuture<>();
      } else {
        var application = new TransferApplication(words.get(0), words.get(2), resumed);
        new Thread(() -> application.run(words.get(1), words.subList(3, words.size()))).start();
      }
    }
    Runtime.getRuntime().halt(0);
  }

  private void step(String step) {
    System.out.println(job + " " + step);
    if (step.equals(pause)) {
      resumed.join();
    }
  }

  private void run(String uri, List<String> command) {
    try (var jms = new UnderstudyXAConnectionFactory(uri).createXAConnection("guest", "guest")) {
      jms.start();
      XASession session = jms.createXASession();
      var sql = DATABASE.getXAConnection();
      try {
        var broker = new ObservedResource("broker", session.getXAResource(), this::step);
        var database = new ObservedResource("database", sql.getXAResource(), this::step);
        var resources = command.contains("database") ? List.of(database, broker) : List.of(broker, database);
        switch (command.get(0)) {
          case "list" -> list(resources);
          case "recover" -> Narayana.recover(broker, database);
          // "transfer FIRST-RESOURCE ENDING..."
          case "transfer" -> transfer(session, sql.getConnection(), resources, command.subList(2, command.size()));
          default -> throw new IllegalArgumentException(command.toString());
        }
      } finally {
        sql.close();
      }
    } catch (Exception | LinkageError error) {
      new Exception("job " + job, error).printStackTrace();
      step("failed-with-" + error.getClass().getSimpleName());
    }
    step("finished");
  }

  private void list(List<ObservedResource> resources) throws XAException {
    for (ObservedResource resource : resources) {
      for (Xid xid : resource.recover(XAResource.TMSTARTRSCAN | XAResource.TMENDRSCAN)) {
        step(resource.name() + "=" + globalId(xid));
      }
    }
  }

  /** Makes one transfer for each ending: "commit", "veto" (rollback after both have prepared) or "abort" (before). */
  private void transfer(XASession session, Connection sql, List<ObservedResource> resources, List<String> endings)
      throws Exception {
    MessageConsumer requests = session.createConsumer(session.createQueue("requests"));
    MessageProducer receipts = session.createProducer(session.createQueue("receipts"));
    for (String ending : endings) {
      MANAGER.begin();
      var transaction = (Transaction) MANAGER.getTransaction();
      String id = globalId(transaction.getTxId());
      step("begin=" + id);
      try (var insert = sql.prepareStatement("insert into transfers values (?)")) {
        for (XAResource resource : resources) {
          enlist(resource);
        }
        Message request = Objects.requireNonNull(requests.receive(RECEIVE_TIMEOUT_MS), "no request arrived");
        step("after-receive");
        String entry = request.getStringProperty("entry") + ":" + id;
        insert.setString(1, entry);
        insert.executeUpdate();
        step("after-insert");
        Message receipt = session.createTextMessage(entry);
        receipt.setStringProperty("entry", entry);
        receipts.send(receipt);
        step("after-send");
        end(ending);
      } finally {
        if (MANAGER.getTransaction() != null) {
          MANAGER.rollback();
        }
      }
    }
  }

  private void end(String ending) throws Exception {
    if (ending.equals("veto")) {
      enlist(veto());
    } else if (ending.equals("abort")) {
      MANAGER.setRollbackOnly();
    }
    try {
      MANAGER.commit();
      step("committed");
    } catch (RollbackException error) {
      step("rolled-back");
      if (ending.equals("commit")) {
        throw error;
      }
    }
  }

  private static void enlist(XAResource resource) throws Exception {
    if (!MANAGER.getTransaction().enlistResource(resource)) {
      throw new IllegalStateException("could not enlist " + resource);
    }
  }

  /** A third resource, which refuses to prepare. */
  private static XAResource veto() {
    Object refusing = Proxy.newProxyInstance(
        TransferApplication.class.getClassLoader(),
        new Class<?>[] {XAResource.class},
        (self, method, arguments) -> switch (method.getName()) {
          case "prepare" -> throw new XAException(XAException.XA_RBROLLBACK);
          case "equals", "isSameRM", "setTransactionTimeout" -> self == arguments[0];
          case "hashCode" -> 0;
          default -> null;
        });
    return new ObservedResource("veto", (XAResource) refusing, step -> {});
  }

  private static String globalId(Xid xid) {
    return HexFormat.of().formatHex(xid.getGlobalTransactionId());
  }
}
