<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Client;
use Holdfast\Laravel\HoldfastServiceProvider;
use Holdfast\Testing\FakeClient;
use Illuminate\Bus\BusServiceProvider;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Config\Repository as Config;
use Illuminate\Database\DatabaseServiceProvider;
use Illuminate\Database\SQLiteConnection;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Testing\DatabaseTransactions;
use Illuminate\Foundation\Testing\LazilyRefreshDatabase;
use Illuminate\Foundation\Testing\RefreshDatabase;
use Illuminate\Foundation\Testing\RefreshDatabaseState;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Queue\QueueServiceProvider;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Facade;
use PHPUnit\Framework\TestCase;
use Psr\Log\NullLogger;

/** Tests that a lock encloses its transaction. The connections are Laravel's own, on a stub of PDO. */
final class LaravelTransactionTest extends TestCase
{
    private Application $app;
    private Client $locks;

    protected function setUp(): void
    {
        Environment::requireClass(Application::class, 'laravel/framework');
        $app = $this->app = new Application(__DIR__);
        $app->instance('env', 'production');
        $app->instance('config', new Config([
            'cache' => [
                'default' => 'holdfast',
                'stores' => ['holdfast' => ['driver' => 'holdfast', 'values' => 'own'], 'own' => ['driver' => 'array']],
            ],
            'database' => [
                'default' => 'shop',
                'connections' => ['shop' => ['driver' => 'stub'], 'archive' => ['driver' => 'stub']],
            ],
            'queue' => ['default' => 'sync', 'connections' => ['sync' => ['driver' => 'sync']]],
        ]));
        $app->register(CacheServiceProvider::class);
        $app->register(BusServiceProvider::class);
        $app->register(DatabaseServiceProvider::class);
        $app->register(QueueServiceProvider::class);
        $app->register(HoldfastServiceProvider::class);
        Facade::clearResolvedInstances();
        Facade::setFacadeApplication($app);
        $this->locks = $app->instance(Client::class, new FakeClient(logger: new NullLogger()));
        $app['db']->extend('stub', function (array $config, string $name): SQLiteConnection {
            return new SQLiteConnection($this->createStub(\PDO::class), config: ['name' => $name]);
        });
    }

    protected function tearDown(): void
    {
        Application::setInstance(); // and with it any transaction that is still open
    }

    private function assertRefused(callable $call, string $connection = 'shop'): void
    {
        try {
            $call();
        } catch (\LogicException $e) {
            $this->assertMatchesRegularExpression("/\"$connection\".*inTransaction: true/", $e->getMessage());
            $this->assertSame([], $this->locks->listLocks()->locks);

            return;
        }
        $this->fail('the call was not refused');
    }

    private function sell(): string
    {
        return $this->locks->withLock('stock', fn () => DB::transaction(fn () => 'sold'), ttl: 30, wait: 0);
    }

    public static function calls(): iterable
    {
        // withLease() and adopt() need an earlier lease, and have tests of their own.
        yield from array_diff_key([...RenewalTest::methods()], ['withLease' => true, 'adopt' => true]);
        yield 'lead' => [fn (Client $c, $work, ...$o) => $c->lead('a', $work, 30, 0, ...$o)];
        yield 'shared' => [fn (Client $c, $work, ...$o) => $c->withLock('a', $work, 30, 0, ...$o, shared: true)];
        yield 'Cache::lock block' => [fn (Client $c, $work, ...$o) => Cache::lock('a', 30)->block(5, $work, ...$o)];
        yield 'Cache::lock get' => [fn (Client $c, $work, ...$o) => Cache::lock('a', 30)->get($work, ...$o)];
        yield 'bare block' => [fn (Client $c, $work, ...$o) => $work(Cache::lock('a', 30)->block(5, ...$o))];
        yield 'bare get' => [fn (Client $c, $work, ...$o) => $work(Cache::lock('a', 30)->get(...$o))];
    }

    /** @dataProvider calls */
    public function testCallIsRefusedUnlessItOptsOut(\Closure $call): void
    {
        $runs = new \ArrayObject();
        $work = fn () => $runs[] = 'run';
        DB::beginTransaction();
        $this->assertRefused(fn () => $call($this->locks, $work));
        $this->assertCount(0, $runs);
        $call($this->locks, $work, inTransaction: true);
        $this->assertCount(1, $runs);
    }

    public function testEarlierLeaseMustNotEndInTheTransaction(): void
    {
        $lease = $this->locks->acquire('a', ttl: 30, wait: 0);
        DB::beginTransaction();
        $this->assertRefused(fn () => $this->locks->withLease($lease, fn () => $this->fail('the work has run')));
    }

    public function testRefusedAdoptionLeavesTheHandleValid(): void
    {
        $handle = $this->locks->acquire('a', ttl: 30, wait: 0)->detach();
        DB::beginTransaction();
        try {
            $this->locks->adopt($handle);
            $this->fail('the call was not refused');
        } catch (\LogicException) {
            $lease = $this->locks->adopt($handle, inTransaction: true);
            $this->assertSame(7, $this->locks->withLease($lease, fn () => 7));
        }
    }

    public function testAnyResolvedConnectionCountsAndNoneIsOpened(): void
    {
        DB::connection('archive')->beginTransaction();
        $this->assertRefused($this->sell(...), 'archive');
        $this->assertSame(['archive'], array_keys(DB::getConnections()));
    }

    public function testSemaphoresAndReentryAreAllowed(): void
    {
        $this->locks->withLock('outer', fn () => DB::transaction(function (): void {
            $this->assertSame(1, $this->locks->withLock('pool', fn () => 1, ttl: 30, wait: 0, limit: 3));
            $this->assertSame(2, $this->locks->withLock('outer', fn () => 2, ttl: 30, wait: 0, reentrant: true));

            $this->expectExceptionMessage('lock other could end');
            $this->locks->withLock(['outer', 'other'], fn () => 3, ttl: 30, wait: 0, reentrant: true);
        }), ttl: 30, wait: 0);
    }

    public function testAfterCommitIsAllowed(): void
    {
        $sales = new \ArrayObject();
        DB::transaction(fn () => DB::afterCommit(fn () => $sales[] = $this->sell()));
        $this->assertCount(1, $sales);
    }

    public function testFrameworksOwnLocksAreAllowed(): void
    {
        DB::beginTransaction();
        UniqueJob::dispatch();
        $runs = new \ArrayObject();
        (new WithoutOverlapping('key'))->handle(new UniqueJob(), fn () => $runs[] = 'job');
        $this->assertTrue(Cache::lock('session:1', 10)->block(1)); // as StartSession does
        foreach (['illuminate:cache:flexible:lock:key', 'framework/schedule-1', 'laravel-failed-jobs'] as $name) {
            Cache::lock($name)->get(fn () => $runs[] = $name);
        }
        $this->assertCount(4, $runs);
    }

    /**
     * @testWith ["DatabaseTransactions"]
     *           ["RefreshDatabase"]
     *           ["LazilyRefreshDatabase"]
     */
    public function testOnlyTheTransactionOfATestCaseIsIgnored(string $trait): void
    {
        DB::transaction(fn () => null); // as a migration does
        $this->beginTest($trait);
        $this->assertSame(1, DB::transactionLevel());

        $this->assertSame('sold', $this->sell());
        $this->assertRefused(fn () => DB::transaction($this->sell(...)));
        $this->assertRefused(fn () => DB::connection('archive')->transaction($this->sell(...)), 'archive');
        $this->assertSame('sold', $this->sell());
    }

    /** Later versions than 8 run such a callback in a test, and before the event that announces the commit. */
    public function testAfterCommitIsAllowedInATestCase(): void
    {
        $this->beginTest('RefreshDatabase');
        $sales = new \ArrayObject();
        DB::transaction(fn () => DB::afterCommit(fn () => $sales[] = $this->sell()));
        $this->assertCount(version_compare(Application::VERSION, '9', '<') ? 0 : 1, $sales);
    }

    /** Does what Laravel's TestCase does for a test that uses the trait. */
    private function beginTest(string $trait): void
    {
        RefreshDatabaseState::$migrated = true;
        RefreshDatabaseState::$lazilyRefreshed = false;
        $test = match ($trait) {
            'DatabaseTransactions' => new class ($this->app) extends TraitHost {
                use DatabaseTransactions;
            },
            'RefreshDatabase' => new class ($this->app) extends TraitHost {
                use RefreshDatabase;
            },
            'LazilyRefreshDatabase' => new class ($this->app) extends TraitHost {
                use LazilyRefreshDatabase;
            },
        };
        $trait === 'DatabaseTransactions' ? $test->beginDatabaseTransaction() : $test->refreshDatabase();
        DB::unprepared('SELECT 1'); // the lazy trait waits for a query
    }
}
