<?php

// Laravel's roles in ../../../tests/e2e/redis/programs/backlog/run.rs.

use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Events\Dispatcher;
use Illuminate\Queue\{Capsule\Manager, Worker, WorkerOptions};
use Illuminate\Redis\RedisManager;

require 'Illuminate/Events/autoload.php';
require 'Illuminate/Queue/autoload.php';

$manager = new Manager();
$app = $manager->getContainer();
$app['redis'] = new RedisManager($app, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => getenv('PORT')]]);
$manager->addConnection(['driver' => 'redis', 'queue' => 'default', 'retry_after' => 30]);
$queue = $manager->getConnection();

$app->instance('job', new class {
    public function fire($job, string $text): void
    {
        for (clearstatcache(); filesize('count') >= filesize('limit'); clearstatcache()) {
            usleep(50_000);
        }
        if (file_exists($marker = 'failing/' . explode(' ', $text)[1])) {
            unlink($marker);
            throw new RuntimeException('the first attempt fails');
        }
        file_put_contents('done', "$text\n", FILE_APPEND | LOCK_EX);
        file_put_contents('count', '.', FILE_APPEND);
        $job->delete();
    }
});

$errors = new class implements ExceptionHandler {
    public function report(Throwable $error)
    {
        echo $error->getMessage(), "\n";
    }

    public function shouldReport(Throwable $error)
    {
        return true;
    }

    public function render($request, Throwable $error)
    {
        throw $error;
    }

    public function renderForConsole($output, Throwable $error)
    {
        throw $error;
    }
};

$send = function (string $file, callable $push) use ($queue) {
    foreach (array_chunk(file($file, FILE_IGNORE_NEW_LINES), 1000) as $texts) {
        $queue->getConnection()->pipeline(fn () => array_map($push, $texts));
    }
};
// phpredis returns false for an error, and Laravel passes that on.
$expect = fn (int $wanted, $got) => $got === $wanted || throw new RuntimeException(
    json_encode($got) . " instead of $wanted: {$queue->getConnection()->getLastError()}"
);

switch ($argv[1]) {
    case 'enqueue':
        $send('immediate', fn ($text) => $queue->push('job', $text));
        $send('delayed', fn ($text) => $queue->later(1, 'job', $text));
        // Once all delayed jobs are due, the first pop migrates them in one script.
        sleep(1);
        $expect(getenv('JOBS'), $queue->size());
        break;
    case 'work':
        $worker = new Worker($manager->getQueueManager(), new Dispatcher($app), $errors, fn () => false);
        exit($worker->daemon('default', 'default', new WorkerOptions(backoff: 1, timeout: 0, sleep: 1, maxTries: 0)));
    case 'settle':
        while ($queue->size() !== 0) {
            usleep(250_000);
        }
        break;
    case 'clean':
        $expect(getenv('JOBS'), $queue->clear('default'));
        $expect(0, $queue->size());
}
