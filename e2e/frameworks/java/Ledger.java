package frameworks;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;

/** What has happened to each order. Any thread may write to it. */
final class Ledger {
  /** The orders that the producer has yet to send, or to send again. */
  final BlockingQueue<String> unsent = new LinkedBlockingQueue<>();
  final AtomicInteger attempts = new AtomicInteger();
  final AtomicInteger refusals = new AtomicInteger();
  final Queue<String> accepted = new Names();
  /** Includes the attempts that were rolled back. */
  final Queue<String> handled = new Names();
  final Queue<String> collected = new Names();
  /** Failures that the worker or the collector has seen. */
  final AtomicInteger errors = new AtomicInteger();
  /** How often the framework has replaced its connection, which leaves the outcome of the work in progress unknown. */
  final AtomicInteger resets = new AtomicInteger();
  /** Runs in the worker, between the receipt of an order and the send of its receipt. */
  volatile Runnable whileHandling = () -> {};

  void refuse(String order, Throwable cause) {
    System.err.println(order.strip() + " was refused: " + cause);
    refusals.incrementAndGet();
    unsent.add(order.strip());
  }

  void handle(String order) {
    handled.add(order);
    whileHandling.run();
  }

  void fail(Throwable cause) {
    cause.printStackTrace();
    errors.incrementAndGet();
  }

  int repeats() {
    List<String> seen = List.copyOf(handled);
    return seen.size() - (int) seen.stream().distinct().count();
  }

  /** Throws unless {@code found} has each of the orders once, and nothing else. */
  static void requireExactly(String what, Collection<String> orders, Collection<String> found) {
    requireAll(what, orders, found, 0);
  }

  /** Like {@link #requireExactly}, but permits this many duplicates. */
  static void requireAll(String what, Collection<String> orders, Collection<String> found, int duplicates) {
    List<String> missing = new ArrayList<>(orders);
    missing.removeAll(found);
    List<String> surplus = new ArrayList<>(found);
    orders.forEach(surplus::remove);
    if (!missing.isEmpty() || surplus.size() > duplicates || !orders.containsAll(surplus)) {
      throw new AssertionError(what + ": missing " + missing + ", surplus " + surplus);
    }
  }

  @Override
  public String toString() {
    return "%d accepted, %d refused, %d handled (%d again), %d collected, %d errors, %d resets"
        .formatted(accepted.size(), refusals.get(), handled.size(), repeats(), collected.size(), errors.get(), resets.get());
  }

  /** Keeps only the name of an order, without the spaces that make its body large. */
  private static final class Names extends ConcurrentLinkedQueue<String> {
    private static final long serialVersionUID = 1;

    @Override
    public boolean add(String body) {
      return super.add(body.strip());
    }
  }
}
