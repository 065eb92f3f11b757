<?php
// A Symfony Messenger application: `symfony_app.php publisher|worker`.
// It sets up the bus and the retries as FrameworkBundle does by default.

require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Amqp/autoload.php';
require 'Symfony/Component/EventDispatcher/autoload.php';
require_once 'Psr/Container/autoload.php';

use Psr\Container\ContainerInterface;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpReceivedStamp;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpTransportFactory;
use Symfony\Component\Messenger\Event\WorkerMessageReceivedEvent;
use Symfony\Component\Messenger\EventListener\SendFailedMessageForRetryListener;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Middleware\RejectRedeliveredMessageMiddleware;
use Symfony\Component\Messenger\Middleware\SendMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Transport\Sender\SendersLocator;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Worker;

final class Job
{
    public function __construct(public string $id)
    {
    }
}

/** A container that has the same service for every transport. */
final class Service implements ContainerInterface
{
    public function __construct(private object $service)
    {
    }

    public function get(string $id): object
    {
        return $this->service;
    }

    public function has(string $id): bool
    {
        return true;
    }
}

function record(string $kind, array $fields): void
{
    echo 'event '.json_encode(['kind' => $kind, 'time' => microtime(true)] + $fields)."\n";
}

function now_ms(): int
{
    return (int) (microtime(true) * 1000);
}

function work(Job $job): void
{
    usleep(1000 * max(0, (int) explode('-', $job->id)[2] - now_ms()));
    record('done', ['job' => $job->id]);
}

$transport = (new AmqpTransportFactory())->createTransport(getenv('BROKER_URL').'/%2f/messages', [], new PhpSerializer());
$bus = new MessageBus([
    new RejectRedeliveredMessageMiddleware(),
    new SendMessageMiddleware(new SendersLocator([Job::class => ['async']], new Service($transport))),
    new HandleMessageMiddleware(new HandlersLocator([Job::class => ['work']])),
]);

while ('publisher' === $argv[1]) {
    $id = sprintf('job-%s-%d', getenv('GROUP'), now_ms() + (int) getenv('JOB_MS'));
    try {
        $bus->dispatch(new Job($id));
        record('sent', ['job' => $id]);
    } catch (Exception $error) {
        record('failed', ['job' => $id, 'detail' => $error->getMessage()]);
    }
    usleep(1000 * (int) getenv('INTERVAL_MS'));
}

$events = new EventDispatcher();
$retries = new MultiplierRetryStrategy(3, 1000, 2);
$events->addSubscriber(new SendFailedMessageForRetryListener(new Service($transport), new Service($retries)));
$events->addListener(WorkerMessageReceivedEvent::class, function (WorkerMessageReceivedEvent $event) {
    $envelope = $event->getEnvelope();
    $redelivered = $envelope->last(AmqpReceivedStamp::class)->getAmqpEnvelope()->isRedelivery();
    record('received', ['job' => $envelope->getMessage()->id, 'redelivered' => $redelivered]);
});
// Like `messenger:consume`, the worker exits when it loses its connection.
(new Worker(['async' => $transport], $bus, $events))->run();
