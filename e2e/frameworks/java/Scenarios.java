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
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;

/**
 * Takes one application through one scenario, and audits its ledger. It asks runner.py for a fault with a line on standard
 * output, and gets a line back when the fault is in place. Its last line begins with "passed" or "failed".
 */
public final class Scenarios {
  private static final List<String> ORDERS = firstOrders(200);
  private static final int HALF = ORDERS.size() / 2;
  /** For a backlog that blocks the publishers: the size of an order, and more orders than that takes. */
  private static final int LARGE_BYTES = 256 << 10;
  private static final int AMPLE_ORDERS = 4_000;
  /** The orders that the producer has yet to send when its backlog has blocked it. */
  private static final int LATE_ORDERS = 50;
  /** How far the producer may be ahead of the worker there. */
  private static final int LEAD_ORDERS = 8;
  /** The brokers limit the length of queues with this prefix. */
  private static final String LIMITED = "limited.";
  private static final long WAIT_SECONDS = 180;
  /** Shorter, because not every framework resumes after it has reconnected. */
  private static final long PAIR_WAIT_SECONDS = 60;
  private static final long POLL_MS = 200;
  private static final PrintStream TO_RUNNER = System.out;
  private static final BufferedReader FROM_RUNNER = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

  private final Application.Setting setting;
  private final Ledger ledger;
  private final Inspector inspector;
  private final Application application;
  private List<String> orders = ORDERS;
  private volatile String padding = "";
  private volatile Semaphore lead = new Semaphore(Integer.MAX_VALUE);
  private String remark = "";

  private Scenarios(Application.Setting setting, String framework) throws Exception {
    this.setting = setting;
    ledger = setting.ledger();
    inspector = new Inspector(setting);
    application = switch (framework) {
      case "spring-pooled" -> SpringApplication.pooled(setting);
      case "spring-caching" -> SpringApplication.caching(setting);
      case "camel-temporary" -> new CamelApplication(setting, "");
      case "camel-named" -> new CamelApplication(setting, "?replyTo=replies." + setting.audit());
      case "atomikos" -> new AtomikosApplication(setting);
      case "smallrye" -> new SmallRyeApplication(setting);
      default -> throw new IllegalArgumentException("unknown framework " + framework);
    };
  }

  /** The arguments are the broker, its addresses, the framework, the scenario, and the length of a limited queue. */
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
    List<String> addresses = List.of(arguments[1].split(","));
    var setting = new Application.Setting(arguments[0], addresses, orders, receipts, "audit." + name, ledger);
    try {
      Scenarios scenarios = new Scenarios(setting, framework);
      scenarios.run(scenario, Integer.parseInt(arguments[4]));
      TO_RUNNER.println("passed " + ledger + scenarios.remark + scenarios.application.remark());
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
      case "memory" -> overload(false);
      case "quota" -> overload(true);
      case "failover" -> failover();
      default -> throw new IllegalArgumentException("unknown scenario " + scenario);
    }
    long seconds = setting.isPair() ? PAIR_WAIT_SECONDS : WAIT_SECONDS;
    await("all receipts", seconds, () -> ledger.collected.containsAll(orders) && ledger.accepted.containsAll(orders));
    application.stop();
    if (setting.isPair()) {
      auditAtLeastOnce();
    } else {
      audit(scenario.equals("full") || Set.of("alarm", "memory", "quota").contains(scenario) && application.timesOut());
    }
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

  /**
   * The producer and the worker pile up large receipts until the broker blocks them, in the middle of their sends. Only then does
   * the collector start. A block that {@code needsCollector} cannot end otherwise. A memory alarm can: the broker drops its cache.
   */
  private void overload(boolean needsCollector) throws Exception {
    padding = " ".repeat(LARGE_BYTES);
    // A backlog of orders would need the worker to publish during the block, which Atomikos' audit connection may not do.
    lead = new Semaphore(LEAD_ORDERS);
    ledger.whileHandling = lead::release;
    List<String> ample = firstOrders(AMPLE_ORDERS);
    application.startWorker();
    ledger.unsent.addAll(ample);
    ask("await-block");
    int begun = ledger.attempts.get();
    require(begun + LATE_ORDERS <= ample.size(), "the producer had finished before the block");
    orders = ample.subList(0, begun + LATE_ORDERS);
    ledger.unsent.removeAll(Set.copyOf(ample.subList(orders.size(), ample.size())));
    remark = ", blocked at order " + begun;
    if (needsCollector) {
      ask("require-block");
      require(ledger.accepted.size() < orders.size(), "the block has not stopped the producer");
    }
    application.startCollector();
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
    Ledger.requireExactly("accepted orders", orders, ledger.accepted);
    Ledger.requireExactly("handled orders", orders, Set.copyOf(ledger.handled));
    Ledger.requireAll("receipts", orders, ledger.collected, unknown);
    Ledger.requireExactly("the audit queue", application.audits() ? orders : List.of(), inspector.browse(setting.audit()));
    Ledger.requireExactly("remaining orders", List.of(), inspector.browse(setting.orders()));
    Ledger.requireExactly("remaining receipts", List.of(), inspector.browse(setting.receipts()));
    require(hasCause || ledger.refusals.get() == 0, "an order was refused without cause");
    require(hasCause && application.isTransacted() || ledger.errors.get() == 0, "a consumer failed without cause");
    require(ledger.repeats() <= ledger.errors.get() + unknown, "an order was handled again without cause");
  }

  /** The clients of a pair reconnect, and cannot know the outcome of their work in progress. Only a loss is a failure. */
  private void auditAtLeastOnce() throws Exception {
    Ledger.requireExactly("receipts", orders, Set.copyOf(ledger.collected));
    Ledger.requireExactly("the audit queue", application.audits() ? orders : List.of(), Set.copyOf(inspector.browse(setting.audit())));
    int remaining = inspector.browse(setting.orders()).size() + inspector.browse(setting.receipts()).size();
    remark = ", " + (ledger.collected.size() - orders.size() + remaining) + " duplicates";
  }

  private static List<String> firstOrders(int count) {
    return IntStream.range(0, count).mapToObj(number -> "order-" + number).toList();
  }

  private void produce() {
    try {
      while (true) {
        String order = ledger.unsent.take();
        lead.acquire();
        ledger.attempts.incrementAndGet();
        application.submit(order + padding);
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
    await(what, WAIT_SECONDS, condition);
  }

  private static void await(String what, long seconds, Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(seconds);
    while (!condition.call()) {
      require(System.nanoTime() < deadline, "waited " + seconds + " s for " + what);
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
