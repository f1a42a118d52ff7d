package frameworks;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.camel.AsyncProducer;
import org.apache.camel.CamelContext;
import org.apache.camel.Endpoint;
import org.apache.camel.Exchange;
import org.apache.camel.ExchangePattern;
import org.apache.camel.builder.RouteBuilder;
import org.apache.camel.component.amqp.AMQPComponent;
import org.apache.camel.impl.DefaultCamelContext;

/** Each order is a request, and counts as accepted when its own reply arrives. The producer does not wait for that. */
final class CamelApplication implements Application {
  private static final String REPLY_PREFIX = "done ";

  private final Setting setting;
  private final Ledger ledger;
  private final CamelContext context = new DefaultCamelContext();
  private final Endpoint requests;
  private final AsyncProducer producer;
  private final AtomicLong longestNanos = new AtomicLong();

  /** Without the option {@code replyTo}, replies use a temporary queue. With it, a selector lists the outstanding requests. */
  CamelApplication(Setting setting, String options) throws Exception {
    this.setting = setting;
    ledger = setting.ledger();
    context.addComponent("amqp", AMQPComponent.amqpComponent(setting.url(), Setting.USER, Setting.PASSWORD));
    context.start();
    requests = context.getEndpoint("amqp:queue:" + setting.orders() + options);
    producer = requests.createAsyncProducer();
    context.addService(producer);
  }

  @Override
  public void submit(String order) {
    Exchange request = requests.createExchange(ExchangePattern.InOut);
    request.getIn().setBody(order);
    long started = System.nanoTime();
    producer.process(request, isSynchronous -> {
      longestNanos.accumulateAndGet(System.nanoTime() - started, Math::max);
      String reply = request.getMessage().getBody(String.class);
      if (request.getException() != null) {
        ledger.refuse(order, request.getException());
      } else if (reply.equals(REPLY_PREFIX + order)) {
        ledger.accepted.add(order);
      } else {
        ledger.fail(new AssertionError(order.strip() + " has got the reply " + reply.strip()));
      }
    });
  }

  @Override
  public void startWorker() throws Exception {
    RouteBuilder.addRoutes(context, routes -> routes.from("amqp:queue:" + setting.orders())
        .process(exchange -> ledger.handle(exchange.getIn().getBody(String.class)))
        .to(ExchangePattern.InOnly, "amqp:queue:" + setting.receipts())
        .setBody(exchange -> REPLY_PREFIX + exchange.getMessage().getBody(String.class)));
  }

  @Override
  public void startCollector() throws Exception {
    RouteBuilder.addRoutes(context, routes -> routes.from("amqp:queue:" + setting.receipts())
        .process(exchange -> ledger.collected.add(exchange.getIn().getBody(String.class))));
  }

  @Override
  public void stop() {
    context.stop();
  }

  /** Shows the margin to the default {@code requestTimeout} of 20 s. */
  @Override
  public String remark() {
    return ", longest request " + TimeUnit.NANOSECONDS.toMillis(longestNanos.get()) + " ms";
  }

  /** Each request has a new sender, to which Artemis gives no credit while the queue is full. */
  @Override
  public boolean hidesRefusals() {
    return setting.broker().equals("artemis");
  }
}
