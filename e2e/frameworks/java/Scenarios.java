package frameworks;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;

/**
 * Takes one application through one scenario, and audits its ledger. It asks runner.py for a fault with a line on standard
 * output, and gets a line back when the fault is in place. Its last line begins with "passed" or "failed".
 */
public final class Scenarios {
  private static final List<String> ORDERS = IntStream.range(0, 200).mapToObj(number -> "order-" + number).toList();
  private static final int HALF = ORDERS.size() / 2;
  /** The brokers limit the length of queues with this prefix. */
  private static final String LIMITED = "limited.";
  private static final long WAIT_SECONDS = 180;
  private static final long POLL_MS = 200;
  private static final PrintStream TO_RUNNER = System.out;
  private static final BufferedReader FROM_RUNNER = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

  private final Application.Setting setting;
  private final Ledger ledger;
  private final Inspector inspector;
  private final Application application;
  private String remark = "";

  private Scenarios(Application.Setting setting, String framework) throws Exception {
    this.setting = setting;
    ledger = setting.ledger();
    inspector = new Inspector(setting);
    application = switch (framework) {
      case "spring-pooled" -> SpringApplication.pooled(setting);
      case "spring-caching" -> SpringApplication.caching(setting);
      case "camel-temporary" -> new CamelApplication(setting, "");
      case "camel-named" -> new CamelApplication(setting, "&replyTo=replies." + setting.audit());
      case "atomikos" -> new AtomikosApplication(setting);
      case "smallrye" -> new SmallRyeApplication(setting);
      default -> throw new IllegalArgumentException("unknown framework " + framework);
    };
  }

  /** The arguments are the broker, its address, the framework, the scenario, and the length of a limited queue. */
  public static void main(String[] arguments) {
    // Some frameworks print to standard output.
    System.setOut(System.err);
    String framework = arguments[2];
    String scenario = arguments[3];
    String name = framework + "." + scenario;
    String limited = scenario.equals("full") ? LIMITED : "";
    // Camel's routes are not transacted by default, so it drops an order whose receipt is refused.
    String receipts = (framework.startsWith("camel") ? "" : limited) + "receipts." + name;
    Ledger ledger = new Ledger();
    String orders = limited + "orders." + name;
    var setting = new Application.Setting(arguments[0], arguments[1], orders, receipts, "audit." + name, ledger);
    try {
      Scenarios scenarios = new Scenarios(setting, framework);
      scenarios.run(scenario, Integer.parseInt(arguments[4]));
      TO_RUNNER.println("passed " + ledger + scenarios.remark);
    } catch (Exception | AssertionError error) {
      error.printStackTrace();
      TO_RUNNER.println("failed " + error.toString().replace('\n', ' ') + "; " + ledger);
    }
    Runtime.getRuntime().halt(0);
  }

  private void run(String scenario, int limit) throws Exception {
    new Thread(this::produce, "producer").start();
    switch (scenario) {
      case "backlog" -> backlog();
      case "full" -> full(limit);
      case "alarm" -> alarm();
      case "failover" -> failover();
      default -> throw new IllegalArgumentException("unknown scenario " + scenario);
    }
    await("all receipts", () -> ledger.collected.containsAll(ORDERS) && ledger.accepted.containsAll(ORDERS));
    application.stop();
    audit(scenario.equals("full") || scenario.equals("alarm") && application.timesOut());
  }

  /** Each consumer starts when all its messages are waiting. Camel then has 200 outstanding requests. */
  private void backlog() throws Exception {
    ledger.unsent.addAll(ORDERS);
    awaitLength(setting.orders(), ORDERS.size());
    application.startWorker();
    awaitLength(setting.receipts(), ORDERS.size());
    application.startCollector();
  }

  /** Each consumer starts when its queue has refused a message. */
  private void full(int limit) throws Exception {
    ledger.unsent.addAll(ORDERS);
    if (application.hidesRefusals()) {
      awaitHiddenRefusal(setting.orders(), limit, () -> ledger.attempts.get() > limit);
    } else {
      await("a refused order", () -> ledger.refusals.get() > 0);
      awaitLength(setting.orders(), limit);
    }
    application.startWorker();
    if (application.hidesRefusals() && setting.receipts().startsWith(LIMITED)) {
      awaitHiddenRefusal(setting.receipts(), limit, () -> ledger.handled.size() > limit);
    } else if (application.isTransacted()) {
      await("a refused receipt", () -> ledger.errors.get() > 0);
      awaitLength(setting.receipts(), limit);
    }
    application.startCollector();
  }

  /** The collector has to drain its backlog during a disk alarm, while the producer tries to send. */
  private void alarm() throws Exception {
    ledger.unsent.addAll(ORDERS.subList(0, HALF));
    application.startWorker();
    await("the first orders", () -> ledger.accepted.size() == HALF);
    awaitLength(setting.receipts(), HALF);
    ask("raise-alarm");
    // This also gives the broker's withdrawal of credit the round trips to reach the application.
    awaitLength(setting.receipts(), HALF);
    ledger.unsent.addAll(ORDERS.subList(HALF, ORDERS.size()));
    await("a send during the alarm", () -> ledger.attempts.get() > HALF);
    application.startCollector();
    await("the backlog during the alarm", () -> ledger.collected.containsAll(ORDERS.subList(0, HALF)));
    int passed = ledger.accepted.size() - HALF;
    remark = ", " + passed + " accepted during the alarm";
    ask("end-alarm");
    // Artemis lets a sender use the credit that it already has.
    require(passed < HALF || setting.broker().equals("artemis"), "the alarm has not blocked the producer");
  }

  /** The primary is killed while the worker has an order in hand, and the producer continues at once. */
  private void failover() throws Exception {
    AtomicBoolean isKilled = new AtomicBoolean();
    ledger.whileHandling = () -> {
      if (ledger.handled.size() >= HALF / 2 && !isKilled.getAndSet(true)) {
        ask("kill-primary");
        ledger.unsent.addAll(ORDERS.subList(HALF, ORDERS.size()));
      }
    };
    application.startCollector();
    application.startWorker();
    ledger.unsent.addAll(ORDERS.subList(0, HALF));
  }

  /** A refusal or an error needs a cause, which is a full queue or a timeout. A repeated order needs a failed transaction. */
  private void audit(boolean hasCause) throws Exception {
    // Artemis reports a refused send of a transaction to the connection's exception listener.
    require(hasCause && setting.broker().equals("artemis") || ledger.resets.get() == 0, "the connection was replaced");
    // A reset can interrupt the producer, the worker and the collector.
    int unknown = 3 * ledger.resets.get();
    Ledger.requireExactly("accepted orders", ORDERS, ledger.accepted);
    Ledger.requireExactly("handled orders", ORDERS, Set.copyOf(ledger.handled));
    Ledger.requireAll("receipts", ORDERS, ledger.collected, unknown);
    Ledger.requireExactly("the audit queue", application.audits() ? ORDERS : List.of(), inspector.browse(setting.audit()));
    Ledger.requireExactly("remaining orders", List.of(), inspector.browse(setting.orders()));
    Ledger.requireExactly("remaining receipts", List.of(), inspector.browse(setting.receipts()));
    require(hasCause || ledger.refusals.get() == 0, "an order was refused without cause");
    require(hasCause && application.isTransacted() || ledger.errors.get() == 0, "a consumer failed without cause");
    require(ledger.repeats() <= ledger.errors.get() + unknown, "an order was handled again without cause");
  }

  private void produce() {
    try {
      while (true) {
        String order = ledger.unsent.take();
        ledger.attempts.incrementAndGet();
        application.submit(order);
      }
    } catch (InterruptedException error) {
      ledger.fail(error);
    }
  }

  /** The application has begun a send beyond the limit, and the queue refuses a later one. */
  private void awaitHiddenRefusal(String queue, int limit, Callable<Boolean> isSending) throws Exception {
    await("a send beyond the limit of " + queue, isSending);
    awaitLength(queue, limit);
    require(inspector.isRefusedBy(queue), queue + " has no limit");
  }

  private void awaitLength(String queue, int length) throws Exception {
    await(length + " messages in " + queue, () -> inspector.browse(queue).size() >= length);
  }

  static void await(String what, Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(WAIT_SECONDS);
    while (!condition.call()) {
      require(System.nanoTime() < deadline, "waited " + WAIT_SECONDS + " s for " + what);
      Thread.sleep(POLL_MS);
    }
  }

  private static void ask(String fault) {
    TO_RUNNER.println(fault);
    try {
      require("done".equals(FROM_RUNNER.readLine()), "the runner has not answered " + fault);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  private static void require(boolean condition, String failure) {
    if (!condition) {
      throw new AssertionError(failure);
    }
  }
}
