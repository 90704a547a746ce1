<?php

// `work` runs a worker of Symfony Messenger. `produce` sends the jobs, and waits until they are acknowledged.
// ../../tests/e2e/programs/jobs.rs describes the files.

use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
use Symfony\Component\Messenger\Event\WorkerMessageFailedEvent;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};

require 'Symfony/Component/EventDispatcher/autoload.php';
require 'Symfony/Component/Messenger/autoload.php';

[$port, $redis] = [getenv('PORT'), new Redis()];
$options = ['delete_after_ack' => true, 'claim_interval' => 1000];
$connection = Connection::fromDsn("redis://127.0.0.1:$port/jobs/workers/worker-$port", $options, $redis);
$transport = new RedisTransport($connection);
$payload = fn (int $number) => str_repeat(sprintf('%08d', $number), 512);

$handle = function (stdClass $job) use ($payload) {
    $job->text === $payload($job->number) || throw new RuntimeException("job $job->number has a wrong payload");
    while (!file_exists('stage-' . intdiv($job->number, getenv('STAGE_JOBS')))) {
        usleep(50_000);
    }
    file_put_contents('done', "$job->number\n", FILE_APPEND | LOCK_EX);
};

switch ($argv[1]) {
    case 'work':
        $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([stdClass::class => [$handle]]))]);
        $events = new EventDispatcher();
        $events->addListener(WorkerMessageFailedEvent::class, function ($event) {
            throw $event->getThrowable();
        });
        (new Worker(['jobs' => $transport], $bus, $events))->run();
        break;
    case 'produce':
        foreach (range(0, getenv('JOBS') - 1) as $number) {
            $transport->send(new Envelope((object) ['number' => $number, 'text' => $payload($number)]));
        }
        while ($redis->xLen('jobs') !== 0) {
            usleep(250_000);
        }
        if ($redis->xPending('jobs', 'workers')[0] !== 0) {
            throw new RuntimeException('a deleted job is still pending');
        }
}
