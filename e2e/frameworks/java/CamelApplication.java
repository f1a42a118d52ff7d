package frameworks;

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
  /** The scenarios keep requests waiting, on a busy machine for longer than the default of 20 s. */
  private static final long REQUEST_TIMEOUT_MS = 300_000;

  private final Setting setting;
  private final Ledger ledger;
  private final CamelContext context = new DefaultCamelContext();
  private final Endpoint requests;
  private final AsyncProducer producer;

  /** Without the option {@code replyTo}, replies use a temporary queue. With it, a selector lists the outstanding requests. */
  CamelApplication(Setting setting, String options) throws Exception {
    this.setting = setting;
    ledger = setting.ledger();
    context.addComponent("amqp", AMQPComponent.amqpComponent(setting.url(), Setting.USER, Setting.PASSWORD));
    context.start();
    requests = context.getEndpoint("amqp:queue:" + setting.orders() + "?requestTimeout=" + REQUEST_TIMEOUT_MS + options);
    producer = requests.createAsyncProducer();
    context.addService(producer);
  }

  @Override
  public void submit(String order) {
    Exchange request = requests.createExchange(ExchangePattern.InOut);
    request.getIn().setBody(order);
    producer.process(request, isSynchronous -> {
      String reply = request.getMessage().getBody(String.class);
      if (request.getException() != null) {
        ledger.refuse(order, request.getException());
      } else if (reply.equals(REPLY_PREFIX + order)) {
        ledger.accepted.add(order);
      } else {
        ledger.fail(new AssertionError(order + " has got the reply " + reply));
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

  /** Each request has a new sender, to which Artemis gives no credit while the queue is full. */
  @Override
  public boolean hidesRefusals() {
    return setting.broker().equals("artemis");
  }
}
