<?php

declare(strict_types=1);

namespace Holdfast\Laravel;

use Illuminate\Container\Container;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Database\Connection;
use Illuminate\Database\Events\ConnectionEvent;
use Illuminate\Database\Events\TransactionBeginning;
use Illuminate\Database\Events\TransactionCommitted;
use Illuminate\Database\Events\TransactionRolledBack;
use PHPUnit\Framework\TestCase;

/**
 * Finds the application's database transactions, without opening a connection.
 *
 * RefreshDatabase and DatabaseTransactions wrap each test in a transaction, which does not count. They begin it without
 * an event, and that tells it from one that the code under test has begun.
 *
 * @internal
 */
final class OpenTransactions
{
    /** @var \WeakMap<Connection, int> A connection's depth by its events, or 0 if its outermost transaction had none. */
    private \WeakMap $depths;

    public function __construct(Dispatcher $events)
    {
        $this->depths = new \WeakMap();
        $events->listen(TransactionBeginning::class, $this->began(...));
        $events->listen(TransactionCommitted::class, $this->ended(...));
        $events->listen(TransactionRolledBack::class, $this->ended(...));
    }

    /** Returns the name of a connection that has a transaction, or null. */
    public function find(): ?string
    {
        $app = Container::getInstance(); // Octane has another one for each request
        // After DB::shouldReceive(), a call that the test does not expect would fail it.
        if (!$app->resolved('db') || $app['db'] instanceof \Mockery\MockInterface) {
            return null;
        }
        foreach ($app['db']->getConnections() as $name => $connection) {
            $level = $connection->transactionLevel();
            if ($level > 1 || ($level === 1 && !$this->belongsToTest($app, $connection))) {
                return (string) $name;
            }
        }

        return null;
    }

    private function belongsToTest(Container $app, Connection $connection): bool
    {
        // Tests also run with another APP_ENV, as when a container's environment overrides phpunit.xml.
        $isTest = class_exists(TestCase::class, autoload: false) || ($app['env'] ?? null) === 'testing';

        return $isTest && ($this->depths[$connection] ?? 0) === 0;
    }

    private function began(ConnectionEvent $event): void
    {
        $connection = $event->connection;
        if ($connection->transactionLevel() === 1) {
            $this->depths[$connection] = 1;
        } elseif (($this->depths[$connection] ?? 0) > 0) {
            $this->depths[$connection] += 1;
        }
    }

    /** The level alone would not do, because in Laravel 8 a lazy test's transaction can begin inside another. */
    private function ended(ConnectionEvent $event): void
    {
        $connection = $event->connection;
        $depth = max(($this->depths[$connection] ?? 0) - 1, 0);
        $this->depths[$connection] = min($depth, $connection->transactionLevel()); // a rollback can end several levels
    }
}
