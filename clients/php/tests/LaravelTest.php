<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Client;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Laravel\HoldfastLock;
use Holdfast\Laravel\HoldfastServiceProvider;
use Holdfast\Testing\FakeClient;
use Illuminate\Bus\BusServiceProvider;
use Illuminate\Cache\ArrayStore;
use Illuminate\Cache\CacheManager;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Cache\FileStore;
use Illuminate\Cache\RateLimiter;
use Illuminate\Cache\RedisStore;
use Illuminate\Config\Repository as Config;
use Illuminate\Console\Scheduling\Schedule;
use Illuminate\Console\Scheduling\ScheduleRunCommand;
use Illuminate\Contracts\Cache\LockTimeoutException;
use Illuminate\Contracts\Cache\Store;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Foundation\MaintenanceMode;
use Illuminate\Contracts\Redis\Factory as RedisFactory;
use Illuminate\Database\Connection;
use Illuminate\Database\DatabaseTransactionsManager;
use Illuminate\Filesystem\Filesystem;
use Illuminate\Foundation\Application;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Queue\QueueServiceProvider;
use Illuminate\Session\SessionManager;
use Illuminate\Support\Carbon;
use Illuminate\Support\Facades\Facade;
use Illuminate\Support\Facades\Queue;
use PHPUnit\Framework\TestCase;
use Psr\Log\NullLogger;
use Symfony\Component\Console\Input\ArrayInput;
use Symfony\Component\Console\Output\NullOutput;

/**
 * Tests the provider in Laravel applications that share nothing but a daemon. They prefer the one at
 * HOLDFAST_TEST_SECURE_URL, where HOLDFAST_TEST_TOKEN has the role "user", to show that they need no other role.
 */
final class LaravelTest extends TestCase
{
    use SkipsTime;

    private string $prefix;

    protected function setUp(): void
    {
        Environment::requireClass(Application::class, 'laravel/framework');
        $this->prefix = uniqid('shop/laravel', true) . '/';
        Carbon::setTestNow('2030-01-01 03:00:00');
    }

    public function testSessionLockHidesTheId(): void
    {
        $locks = new \Holdfast\Testing\FakeClient();
        $store = new \Holdfast\Laravel\HoldfastStore($locks, new \Illuminate\Cache\ArrayStore());
        $id = str_repeat('aB3d', 10);
        $this->assertTrue($store->lock("session:$id", 10)->get());
        $this->assertFalse($store->lock("session:$id", 10)->get());
        $this->assertTrue($store->lock('session:cleanup', 10)->get());
        $names = array_column($locks->listLocks()->locks, 'name');
        $this->assertContains('session:cleanup', $names);
        $this->assertStringNotContainsString($id, implode($names));
    }

    /** Boots an application and makes it the current one. */
    private function boot(array $holdfast = []): Application
    {
        $app = new Application(__DIR__);
        $app->instance('env', 'testing');
        $app->instance('log', new NullLogger());
        $app->instance('config', new Config([
            'cache' => [
                'default' => 'holdfast',
                'prefix' => $this->prefix,
                'stores' => ['holdfast' => ['driver' => 'holdfast', 'values' => 'own'], 'own' => ['driver' => 'array']],
            ],
            'holdfast' => $holdfast + [
                'url' => getenv('HOLDFAST_TEST_SECURE_URL') ?: getenv('HOLDFAST_TEST_URL'),
                'access_token' => getenv('HOLDFAST_TEST_TOKEN') ?: null,
            ],
            'queue' => ['default' => 'sync', 'connections' => ['sync' => ['driver' => 'sync']]],
        ]));
        $app->register(CacheServiceProvider::class);
        $app->register(BusServiceProvider::class);
        $app->register(QueueServiceProvider::class);
        $app->register(HoldfastServiceProvider::class);
        $app->boot();
        self::enter($app);

        return $app;
    }

    private static function enter(Application $app): void
    {
        Application::setInstance($app);
        Facade::clearResolvedInstances();
        Facade::setFacadeApplication($app);
    }

    /** Returns the caches of two applications with a daemon, or twice that of one with a FakeClient. */
    private function caches(bool $fake = false): array
    {
        $app = $this->boot();
        if ($fake) {
            $app->instance(Client::class, new FakeClient(logger: new NullLogger()));
        }

        return [$app['cache'], $fake ? $app['cache'] : $this->boot()['cache']];
    }

    public function testManualsJobRenewsItsLock(): void
    {
        Catalog::declareExample('laravel.md', 'ImportCatalog');
        $app = $this->boot();
        $catalog = $app->instance(Catalog::class, new Catalog());
        Queue::push(new ImportCatalog());
        $this->assertTrue($catalog->wasRenewing);
        $this->assertGreaterThan(0, $catalog->token);
        $this->assertSame([], $app[Client::class]->inspect('catalog')->holders);
    }

    public function testPrefixVariableSeparatesSitesWithTheSameCachePrefix(): void
    {
        foreach (['staging', 'production'] as $site) {
            $_SERVER['HOLDFAST_PREFIX'] = "$this->prefix$site/";
            try {
                $app = $this->boot();
            } finally {
                unset($_SERVER['HOLDFAST_PREFIX']);
            }
            $this->assertTrue($app['cache']->lock('report', 60)->get());
        }
    }

    private static function isLocked(CacheManager $cache): bool
    {
        return $cache->lock('a')->isLocked();
    }

    /**
     * @testWith [false]
     *           [true]
     */
    public function testLockExcludesEveryOtherAttempt(bool $fake): void
    {
        [$here, $there] = $this->caches($fake);
        $lock = $here->lock('a', 600, 'owner');
        $this->assertTrue($lock->get());
        $this->assertFalse($lock->get());
        foreach ([$here, $there] as $cache) {
            $this->assertFalse($cache->lock('a', 600)->get());
            $this->assertFalse($cache->lock('a', 600, 'owner')->get());
            $this->assertFalse($cache->lock('a', 600)->release());
        }
        $this->assertTrue($lock->lease()->verify());
        $this->assertTrue($lock->release());
        $this->assertFalse($lock->release());
        $this->assertTrue($lock->get());
    }

    /**
     * @testWith [false]
     *           [true]
     */
    public function testRestoredLockBelongsToItsOwner(bool $fake): void
    {
        [$here, $there] = $this->caches($fake);
        $lock = $here->lock('a', 600);
        $lock->get();

        $stranger = $there->restoreLock('a', 'stranger');
        $this->assertFalse($stranger->isOwnedByCurrentProcess());
        $this->assertTrue($stranger->isOwnedBy($lock->owner()));
        $this->assertFalse($stranger->refresh(60));
        $this->assertFalse($stranger->release());

        $restored = $there->restoreLock('a', $lock->owner());
        $this->assertTrue($restored->isOwnedByCurrentProcess());
        $this->assertTrue($restored->refresh(3600));
        $this->assertGreaterThan(3000, $restored->lease()->remaining());
        $this->assertSame($lock->lease()->token, $restored->lease()->token);
        $this->assertTrue($there->restoreLock('a', $lock->owner())->release());

        $this->assertTrue($here->lock('a', 600)->get());
        $this->assertFalse($lock->refresh());
        $this->assertFalse($lock->release());
        $this->assertTrue(self::isLocked($here));
    }

    public function testForceReleaseNeedsNoAdminForLaravelsLocks(): void
    {
        Environment::requireVariable('HOLDFAST_TEST_SECURE_URL', 'a daemon with TLS and access tokens');
        [$here, $there] = $this->caches();
        $there->lock('a')->forceRelease();
        $here->lock('a', 600)->get();
        $there->lock('a')->forceRelease();
        $this->assertFalse(self::isLocked($here));

        $this->boot()[Client::class]->acquire('a', ttl: 600, wait: 0);
        $this->expectExceptionCode(403);
        $there->lock('a')->forceRelease();
    }

    public function testCallbackRunsUnderTheLock(): void
    {
        [$here, $there] = $this->caches();
        $this->assertSame('held', $here->lock('a', 600)->get(fn () => self::isLocked($there) ? 'held' : 'free'));
        $this->assertFalse(self::isLocked($there));

        // As with Laravel's own stores, a lock that ended early does not cost the result.
        $this->assertSame(7, $here->lock('a', 600)->block(1, fn () => $there->lock('a')->forceRelease() ?? 7));

        $this->expectException(\DomainException::class);
        try {
            $here->lock('a', 600)->block(1, fn () => throw new \DomainException());
        } finally {
            $this->assertFalse(self::isLocked($there));
        }
    }

    public function testBlockWaits(): void
    {
        [$here, $there] = $this->caches();
        $here->lock('a', 3)->get();
        $this->assertTrue($there->lock('a', 600)->block(60));
        $this->expectException(LockTimeoutException::class);
        $there->lock('a', 600)->block(0.2);
    }

    public function testPrefixIsTheConfiguredOneOrTheVariableOrTheCaches(): void
    {
        $this->assertSame($this->prefix, $this->boot()[Client::class]->prefix);
        try {
            $_SERVER['HOLDFAST_PREFIX'] = 'staging/';
            $this->assertSame('staging/', $this->boot()[Client::class]->prefix);
            $this->assertSame('', $this->boot(['prefix' => ''])[Client::class]->prefix);
            $_SERVER['HOLDFAST_PREFIX'] = '';
            $this->assertSame('', $this->boot()[Client::class]->prefix);
        } finally {
            unset($_SERVER['HOLDFAST_PREFIX']);
        }
    }

    public function testSecretInTheUrlWinsOverTheConfiguredToken(): void
    {
        $url = Environment::requireVariable('HOLDFAST_TEST_SECURE_URL', 'a daemon with access tokens');
        $url = str_replace('://', '://:' . getenv('HOLDFAST_TEST_TOKEN') . '@', $url);
        $cache = $this->boot(['url' => $url, 'access_token' => 'wrong'])['cache'];
        $this->assertTrue($cache->lock('a', 60)->get());
    }

    public function testSecondsAreRoundedUpButNeverShortened(): void
    {
        $lock = $this->boot()['cache']->lock('a');
        $lock->get();
        $this->assertGreaterThan(23 * 3600, $lock->lease()->remaining());

        // This daemon accepts TTLs between a few seconds and an hour.
        $url = Environment::requireVariable('HOLDFAST_TEST_STRICT_URL', 'a daemon that limits TTLs');
        $cache = $this->boot(['url' => $url, 'access_token' => null])['cache'];
        $this->assertTrue($cache->lock('a', 0.1)->block(60));
        foreach ([0, 7200] as $seconds) {
            try {
                $cache->lock('b', $seconds)->get();
                $this->fail("a lock of $seconds seconds was shortened");
            } catch (HoldfastException $e) {
                $this->assertMatchesRegularExpression('/3600.*expireAfter.*uniqueFor/', $e->getMessage());
            }
        }
    }

    public function testOutageIsNotReportedAsContention(): void
    {
        $this->expectException(UnavailableException::class);
        $this->boot(['url' => 'http://127.0.0.1:1'])['cache']->lock('a')->get();
    }

    public function testReleaseByNameOutlastsAnOutage(): void
    {
        foreach (['release', 'forceRelease'] as $method) { // for a unique job, and for a scheduled task
            $client = new ScriptedClient(array_fill(0, 4, new UnavailableException('restarting')), '/v1/recover');
            $this->assertTrue((new HoldfastLock($client, 'a', 0, 'me'))->get());
            (new HoldfastLock($client, 'a', 0, 'me'))->$method();
            $this->assertSame([], $client->inspect('a')->holders);
        }
    }

    public function testDaemonLearnsOfWorkThatOutlastedItsLock(): void
    {
        $client = new ScriptedClient();
        $lock = new HoldfastLock($client, 'a', 60, null);
        $lock->get(fn () => $client->expire('a'));
        $this->assertSame(1, $client->releases);

        $lock->get();
        $client->expire('a');
        $this->assertFalse($lock->release());
        $this->assertFalse($lock->release());
        $this->assertSame(2, $client->releases);
    }

    public function testValuesGoToTheOtherStore(): void
    {
        $cache = $this->boot()['cache'];
        $this->assertTrue($cache->add('a', 1, 60));
        $this->assertFalse($cache->add('a', 5, 60));
        $cache->increment('a');
        $this->assertSame(2, $cache->store('own')->get('a'));
        $cache->tags('t', 'u')->put('a', 3);
        $this->assertSame(3, $cache->store('own')->tags(['t', 'u'])->get('a'));
        $cache->lock('a')->get();
        $cache->flush();
        $this->assertNull($cache->get('a'));
        $this->assertTrue(self::isLocked($cache));
    }

    /** Boots an application whose default cache keeps its values in the given store. */
    private function bootWithValues(Store $values): Application
    {
        $app = $this->boot();
        $app['config']->set('cache.stores.own.driver', 'given');
        $app['cache']->extend('given', fn (Application $app) => $app['cache']->repository($values));

        return $app;
    }

    /**
     * Later versions of Laravel count correctly under phpredis's serializer only if the limiter sees a RedisStore.
     *
     * @testWith [{}, "own"]
     *           [{"cache.limiter": "holdfast"}, "own"]
     *           [{"cache.limiter": "other"}, "other"]
     *           [{"cache.default": "other"}, "other"]
     */
    public function testRateLimiterSeesTheStoreOfItsCounters(array $settings, string $expectedStore): void
    {
        $app = $this->boot();
        $app['config']->set($settings + ['cache.stores.other.driver' => 'array']);
        $limiter = $app[RateLimiter::class];
        $cache = (new \ReflectionProperty($limiter, 'cache'))->getValue($limiter);
        $this->assertSame($app['cache']->store($expectedStore)->getStore(), $cache->getStore());
    }

    public function testStaleTagsArePruned(): void
    {
        $values = new class extends ArrayStore {
            public bool $pruned = false;

            public function flushStaleTags(): void
            {
                $this->pruned = true;
            }
        };
        foreach ([$values, new ArrayStore()] as $store) {
            // This is what cache:prune-stale-tags does, which Laravel 8 lacks.
            $cache = $this->bootWithValues($store)['cache']->store();
            if (method_exists($cache->getStore(), 'flushStaleTags')) {
                $cache->flushStaleTags();
            }
        }
        $this->assertTrue($values->pruned);
    }

    public function testTagsAreSupportedOnlyIfTheValuesSupportThem(): void
    {
        $this->assertTrue($this->bootWithValues(new ArrayStore())['cache']->supportsTags());
        $this->assertFalse($this->bootWithValues(new FileStore(new Filesystem(), '/unused'))['cache']->supportsTags());
    }

    public function testTaggedCacheTakesTheSameLocks(): void
    {
        $cache = $this->boot()['cache'];
        $this->assertTrue($cache->lock('a', 600)->get());
        $this->assertFalse($cache->tags('t')->lock('a', 600)->get());
    }

    public function testSessionsDoNotMoveTheCacheToTheirConnection(): void
    {
        $redis = $this->createMock(RedisFactory::class);
        $redis->method('connection')->willReturnArgument(0);
        $app = $this->bootWithValues(new RedisStore($redis, connection: 'cache'));
        $app['config']->set('session', ['store' => 'holdfast', 'connection' => 'sessions', 'cookie' => 'id']);
        $handler = (new SessionManager($app))->driver('redis')->getHandler();
        $this->assertSame('sessions', $handler->getCache()->connection());
        $this->assertSame('cache', $app['cache']->connection());
    }

    public function testWithoutOverlappingMiddleware(): void
    {
        $handle = function (callable $work): void {
            $this->boot();
            (new WithoutOverlapping('key'))->dontRelease()->handle(new \stdClass(), $work);
        };
        $runs = new \ArrayObject();
        $handle(function () use ($handle, $runs): void {
            $runs[] = 'first';
            $handle(fn () => $runs[] = 'overlapping');
        });
        $handle(fn () => $runs[] = 'later');
        $this->assertSame(['first', 'later'], $runs->getArrayCopy());
    }

    public function testUniqueJobIsReleasedByAnotherProcess(): void
    {
        $web = $this->boot();
        $queue = Queue::fake();
        UniqueJob::dispatch();
        UniqueJob::dispatch();
        $this->assertCount(1, $queue->pushed(UniqueJob::class));

        $this->boot()['queue']->push($queue->pushed(UniqueJob::class)->first());

        self::enter($web);
        UniqueJob::dispatch();
        $this->assertCount(2, $queue->pushed(UniqueJob::class));
    }

    public function testUniqueJobThatWaitsForACommitLeavesNoLockAfterARollback(): void
    {
        $this->boot();
        $queue = Queue::fake();
        $db = new Connection($this->createStub(\PDO::class));
        $db->setTransactionManager(new DatabaseTransactionsManager());
        foreach (['rollBack' => 0, 'commit' => 1] as $end => $pushed) {
            $db->beginTransaction();
            $db->afterCommit(fn () => UniqueJob::dispatch());
            $db->$end();
            $this->assertCount($pushed, $queue->pushed(UniqueJob::class));
        }
    }

    public function testOnOneServer(): void
    {
        $runs = 0;
        $task = function () use (&$runs): void {
            $runs++;
        };
        $this->runScheduler('onOneServer', $task);
        $this->runScheduler('onOneServer', $task);
        $this->assertSame(1, $runs);
        Carbon::setTestNow(Carbon::now()->addMinute());
        $this->runScheduler('onOneServer', $task);
        $this->assertSame(2, $runs);
    }

    /** A TTL of an hour would exceed the store's grace period, which logs a warning that the user cannot act on. */
    public function testOnOneServerNeedsNoLongTtl(): void
    {
        $client = new ScriptedClient();
        $this->runScheduler('onOneServer', fn () => null, $client);
        $this->assertLessThanOrEqual(30_000, $client->acquires[0]['ttl_ms']);
        $this->assertEquals(3_600_000, $client->acquires[0]['hold_at_least_ms']);
    }

    public function testClaimAboveTheLongestTtlNamesTheRemedy(): void
    {
        $url = Environment::requireVariable('HOLDFAST_TEST_STRICT_URL', 'a daemon whose longest TTL is an hour');
        $lock = new HoldfastLock(new Client($url), 'claim', 7200, null);
        $this->expectException(HoldfastException::class);
        $this->expectExceptionMessage('lock claim must last 7200 seconds, but the daemon allows at most 3600');
        $lock->claimForSchedule();
    }

    public function testOnOneServerRunsIfTheReleaseFails(): void
    {
        $client = new ScriptedClient([new HoldfastException('no route', 404)], '/v1/release');
        $runs = new \ArrayObject();
        $this->runScheduler('onOneServer', fn () => $runs[] = 'first', $client);
        $this->runScheduler('onOneServer', fn () => $runs[] = 'second', $client);
        $this->assertSame(['first'], $runs->getArrayCopy());
    }

    public function testScheduleWithoutOverlapping(): void
    {
        $runs = new \ArrayObject();
        $this->runScheduler('withoutOverlapping', function () use ($runs): void {
            $runs[] = 'first';
            $this->runScheduler('withoutOverlapping', fn () => $runs[] = 'overlapping');
        });
        $this->runScheduler('withoutOverlapping', fn () => $runs[] = 'later');
        $this->assertSame(['first', 'later'], $runs->getArrayCopy());
    }

    /**
     * @testWith ["onOneServer"]
     *           ["withoutOverlapping"]
     */
    public function testScheduledTaskWaitsForAPauseToEnd(string $restriction): void
    {
        $pause = new UnavailableException('the store is paused', 503, reason: 'paused');
        $client = new ScriptedClient(array_fill(0, 7, $pause));
        $runs = new \ArrayObject();
        $this->runScheduler($restriction, fn () => $runs[] = 'run', $client);
        $this->assertCount(1, $runs);
    }

    /**
     * In an old outage, the daemon fails each request at once.
     *
     * @testWith ["onOneServer", "/v1/acquire"]
     *           ["withoutOverlapping", "/v1/acquire"]
     *           ["withoutOverlapping", "/v1/lock"]
     */
    public function testScheduledTaskOutlastsARestart(string $restriction, string $path): void
    {
        $client = new ScriptedClient($this->outage(seconds: 20), $path);
        $runs = new \ArrayObject();
        $this->runScheduler($restriction, fn () => $runs[] = 'run', $client);
        $this->assertCount(1, $runs);
        $this->assertSame([], $client->failures);
    }

    public function testSchedulerGivesUpInALongOutage(): void
    {
        $client = new ScriptedClient($this->outage(seconds: 40));
        $this->expectException(UnavailableException::class);
        $this->runScheduler('onOneServer', fn () => $this->fail('the task has run'), $client);
    }

    /** @return list<\Closure(): UnavailableException> Failures that together advance the clock by the given time. */
    private function outage(int $seconds): array
    {
        $failure = function (): UnavailableException {
            $this->skip(5);

            return new UnavailableException('the store is down', 503);
        };

        return array_fill(0, intdiv($seconds, 5), $failure);
    }

    /** Runs "artisan schedule:run" in a new application. */
    private function runScheduler(string $restriction, callable $task, ?Client $client = null): void
    {
        $app = $this->boot();
        if ($client !== null) {
            $app->instance(Client::class, $client);
        }
        $handler = $this->createMock(ExceptionHandler::class);
        $handler->method('report')->willReturnCallback(fn (\Throwable $e) => throw $e);
        $app->instance(ExceptionHandler::class, $handler);
        if (interface_exists(MaintenanceMode::class)) {
            $app->instance(MaintenanceMode::class, $this->createMock(MaintenanceMode::class)); // in later versions
        }
        $app->instance(Schedule::class, new Schedule());
        $app[Schedule::class]->call($task)->name('report')->$restriction();
        $command = new ScheduleRunCommand();
        $command->setLaravel($app);
        $command->run(new ArrayInput([]), new NullOutput());
    }
}
