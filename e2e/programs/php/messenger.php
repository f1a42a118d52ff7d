<?php

// Symfony Messenger with its AMQP transport and no retries, from Debian's packages.
// Arguments: a DSN, then `send PREFIX COUNT` (with confirms), `count`, or `work` (until the queue is empty).

declare(strict_types=1);

use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpTransportFactory;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Event\WorkerMessageFailedEvent;
use Symfony\Component\Messenger\Event\WorkerRunningEvent;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Middleware\RejectRedeliveredMessageMiddleware;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Worker;

require 'Symfony/Component/EventDispatcher/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Amqp/autoload.php';

[, $dsn, $command] = $argv;
$transport = (new AmqpTransportFactory())->createTransport($dsn, ['confirm_timeout' => 30], new PhpSerializer());

if ($command === 'send') {
    for ($number = 0; $number < (int) $argv[4]; $number++) {
        $transport->send(new Envelope((object) ['key' => "{$argv[3]}/{$number}"]));
    }
} elseif ($command === 'count') {
    echo $transport->getMessageCount(), "\n";
} else {
    $handler = function (stdClass $message): void {
        echo "handled {$message->key}\n";
    };
    // The framework puts the first of these on every bus: it fails any message that is flagged as redelivered.
    $bus = new MessageBus([
        new RejectRedeliveredMessageMiddleware(),
        new HandleMessageMiddleware(new HandlersLocator([stdClass::class => [$handler]])),
    ]);
    $events = new EventDispatcher();
    $events->addListener(WorkerMessageFailedEvent::class, function (WorkerMessageFailedEvent $event): void {
        echo "failed {$event->getEnvelope()->getMessage()->key}\n";
    });
    $events->addListener(WorkerRunningEvent::class, function (WorkerRunningEvent $event): void {
        if ($event->isWorkerIdle()) {
            $event->getWorker()->stop();
        }
    });
    (new Worker(['async' => $transport], $bus, $events))->run(['sleep' => 0]);
}
