<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Client;
use Holdfast\Exception\HoldfastException;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Symfony\HoldfastLockFactory;
use Holdfast\Symfony\HoldfastStore;
use PHPUnit\Framework\TestCase;
use Psr\Log\NullLogger;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Component\Console\Input\ArrayInput;
use Symfony\Component\Console\Output\NullOutput;
use Symfony\Component\Lock\Exception\LockAcquiringException;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Yaml\Yaml;

/** Tests the store through Symfony's Lock. */
final class HoldfastStoreTest extends TestCase
{
    /** In seconds. It is shorter than the client's delay between retries, so every retry takes a wait beyond it. */
    private const SHORT_TIMEOUT = 0.05;

    private string $name;

    protected function setUp(): void
    {
        Environment::requireClass(LockFactory::class, 'symfony/lock');
        $this->name = uniqid('symfony/ &', true);
    }

    private static function factory(?string $url = null): LockFactory
    {
        return new HoldfastLockFactory(new Client($url ?? getenv('HOLDFAST_TEST_URL'), logger: new NullLogger()));
    }

    private function isFree(): bool
    {
        return self::factory()->createLock($this->name)->acquire();
    }

    private function secondsLeftInStore(): float
    {
        $json = file_get_contents(getenv('HOLDFAST_TEST_URL') . '/v1/lock?name=' . rawurlencode($this->name));

        return json_decode($json)->holders[0]->expires_in_ms / 1000;
    }

    public function testExcludesUntilDestroyed(): void
    {
        $lock = self::factory()->createLock($this->name);
        $this->assertTrue($lock->acquire());
        $this->assertTrue($lock->acquire());
        $this->assertFalse($this->isFree());
        unset($lock);
        $this->assertTrue($this->isFree());
    }

    public function testTtlReachesStore(): void
    {
        foreach ([60, null, 900] as $ttl) {
            $lock = self::factory()->createLock($this->name, $ttl);
            $this->assertTrue($lock->acquire());
            $left = $this->secondsLeftInStore();
            $this->assertEqualsWithDelta($ttl ?? 300, $left, 30);
            $this->assertLessThan($left, $lock->getRemainingLifetime());
            $lock->refresh(3600);
            $this->assertEqualsWithDelta(3600, $this->secondsLeftInStore(), 30);
            $lock->release();
        }
    }

    public function testPlainFactoryStartsWithInitialTtl(): void
    {
        $store = new HoldfastStore(new Client(getenv('HOLDFAST_TEST_URL')), initialTtl: 900);
        $lock = (new LockFactory($store))->createLock($this->name, 60);
        $this->assertTrue($lock->acquire());
        $this->assertEqualsWithDelta(900, $this->secondsLeftInStore(), 30);
        $this->assertLessThanOrEqual(60, $lock->getRemainingLifetime());
    }

    public function testLocksOfOneFactoryExcludeEachOther(): void
    {
        $factory = self::factory();
        $lock = $factory->createLock($this->name);
        $this->assertTrue($lock->acquire());
        $this->assertFalse($factory->createLock($this->name)->acquire());
    }

    public function testFrameworkBundleUsesTheManualsServices(): void
    {
        Environment::requireClass(FrameworkBundle::class, 'symfony/framework-bundle');
        Environment::requireClass(Yaml::class, 'symfony/yaml');
        $kernel = new SymfonyKernel('prod');
        $_ENV['HOLDFAST_STORE'] = getenv('HOLDFAST_TEST_URL');
        $_SERVER['HOLDFAST_PREFIX'] = 'shop/';
        try {
            $kernel->boot();
            $factory = $kernel->getContainer()->get('test.lock_factory');
            $command = $kernel->getContainer()->get(ImportCommand::class);
            $catalog = $kernel->getContainer()->get(Catalog::class);
        } finally {
            unset($_ENV['HOLDFAST_STORE'], $_SERVER['HOLDFAST_PREFIX']);
            $kernel->removeFiles();
        }
        $lock = $factory->createLock($this->name, 60);
        $this->assertTrue($lock->acquire());
        $this->name = "shop/$this->name";
        $this->assertEqualsWithDelta(60, $this->secondsLeftInStore(), 30);

        $this->assertSame(0, $command->run(new ArrayInput([]), new NullOutput()));
        $this->assertTrue($catalog->wasRenewing);
        $this->assertGreaterThan(0, $catalog->token);
    }

    public function testManualsServicesNeedNoDaemonInTests(): void
    {
        Environment::requireClass(FrameworkBundle::class, 'symfony/framework-bundle');
        Environment::requireClass(Yaml::class, 'symfony/yaml');
        $kernel = new SymfonyKernel('test');
        try {
            $kernel->boot();
            $factory = $kernel->getContainer()->get('test.lock_factory');
            $command = $kernel->getContainer()->get(ImportCommand::class);
        } finally {
            $kernel->removeFiles();
        }
        $lock = $factory->createLock($this->name);
        $this->assertTrue($lock->acquire());
        $this->assertFalse($factory->createLock($this->name)->acquire());
        $this->assertSame(0, $command->run(new ArrayInput([]), new NullOutput()));
    }

    public function testWaiterTakesOverExpiredLock(): void
    {
        $first = self::factory()->createLock($this->name, 3);
        $second = self::factory()->createLock($this->name);
        $this->assertTrue($first->acquire());
        $this->assertTrue($second->acquireRead(true));
        $this->assertTrue($first->isExpired());
        $this->assertFalse($first->isAcquired());
        $this->assertFalse($first->acquire());
        $first->release();
        $this->assertTrue($second->isAcquired());
        $second->release();
        $this->assertTrue($first->acquire(true));
    }

    public function testSerializedKeyCarriesLock(): void
    {
        $key = new Key($this->name);
        $original = self::factory()->createLockFromKey($key, 300, false);
        $original->acquire();
        $copy = self::factory()->createLockFromKey(unserialize(serialize($key)));
        $this->assertTrue($copy->isAcquired());
        $copy->refresh();
        $copy->release();
        $this->assertTrue($this->isFree());
        $this->assertFalse($original->isAcquired());
        $this->expectException(LockConflictedException::class);
        $original->refresh();
    }

    public function testPromotionFailsAndKeepsReadLock(): void
    {
        $lock = self::factory()->createLock($this->name);
        $this->assertTrue($lock->acquireRead());
        $this->assertTrue(self::factory()->createLock($this->name)->acquireRead());
        try {
            $lock->acquire(true);
            $this->fail('the lock was promoted');
        } catch (LockAcquiringException $e) {
            $this->assertStringContainsString('release it first', $e->getPrevious()->getMessage());
        }
        $this->assertTrue($lock->isAcquired());
    }

    public function testRejectedRefreshKeepsDeadline(): void
    {
        $lock = self::factory()->createLock($this->name, 60);
        $lock->acquire();
        try {
            $lock->refresh(48 * 3600);
            $this->fail('a TTL above the maximum was accepted');
        } catch (LockAcquiringException) {
            $this->assertEqualsWithDelta(40, $lock->getRemainingLifetime(), 20);
        }
    }

    public function testRefreshUntilTomorrowPointsToSchedulerAdvice(): void
    {
        $lock = self::factory()->createLock($this->name);
        $lock->acquire();
        try {
            $lock->refresh(86400 + $lock->getRemainingLifetime()); // as the Scheduler does before a daily task
            $this->fail('a TTL above the maximum was accepted');
        } catch (LockAcquiringException $e) {
            $message = $e->getPrevious()->getMessage();
            $this->assertMatchesRegularExpression('/invalid TTL 24h.*Scheduler.*hourly task.*symfony\.md/', $message);
        }
    }

    /**
     * @testWith ["release"]
     *           ["isAcquired"]
     *           ["refresh"]
     *           ["acquire"]
     *           ["__destruct"]
     */
    public function testDaemonLearnsOfWorkThatOutlastedItsLock(string $nextCall): void
    {
        $client = new ScriptedClient();
        $lock = (new HoldfastLockFactory($client))->createLock('a');
        $lock->acquire();
        $client->expire('a');
        try {
            $lock->$nextCall();
        } catch (LockConflictedException) {
            $this->assertSame('refresh', $nextCall);
        }
        $lock->isAcquired();
        $this->assertSame(1, $client->releases);
    }

    public function testLockThatAnotherProcessHasExtendedIsLeftAlone(): void
    {
        $client = new ScriptedClient();
        $lock = (new HoldfastLockFactory($client))->createLock('a');
        $lock->acquire();
        $client->passDeadline('a');
        $this->assertFalse($lock->isAcquired());
        $this->assertCount(1, $client->inspect('a')->holders);
    }

    public function testOutageIsNotReportedAsContention(): void
    {
        $this->expectException(LockAcquiringException::class);
        self::factory('http://127.0.0.1:1')->createLock($this->name)->acquire();
    }

    /**
     * @testWith ["acquire", 0]
     *           ["acquire", 503]
     *           ["acquireRead", 0]
     *           ["acquireRead", 503]
     */
    public function testBlockingAcquireThrowsDuringAnOutage(string $method, int $status): void
    {
        $outage = new UnavailableException('down', $status);
        $client = new ScriptedClient(array_fill(0, 30, $outage), timeout: self::SHORT_TIMEOUT);
        $lock = (new HoldfastLockFactory($client))->createLock($this->name);
        try {
            $lock->$method(true);
            $this->fail('the call waited for the outage to end');
        } catch (LockAcquiringException $e) {
            $this->assertSame($outage, $e->getPrevious()->getPrevious());
        }
    }

    /**
     * @testWith ["acquire"]
     *           ["acquireRead"]
     */
    public function testBlockingAcquireKeepsItsQueuePositionThroughPausesAndOverload(string $method): void
    {
        $held = new LockHeldException('held', 'rival');
        $pauses = array_fill(0, 6, new UnavailableException('paused', 503, reason: 'paused'));
        $overloads = array_fill(0, 6, new UnavailableException('overloaded', 429));
        $client = new ScriptedClient([$held, ...$pauses, ...$overloads, $held], timeout: self::SHORT_TIMEOUT);
        $lock = (new HoldfastLockFactory($client))->createLock($this->name);
        $this->assertTrue($lock->$method(true));
        $this->assertCount(1, array_unique(array_column($client->acquires, 'request_id')));
    }

    /** @dataProvider waitsBeforeAnOutage */
    public function testEarlierWaitingDoesNotCountAsOutage(HoldfastException $first, HoldfastException $second): void
    {
        $outageStart = hrtime(true);
        $slowResponse = function () use ($second, &$outageStart): HoldfastException {
            usleep((int) (self::SHORT_TIMEOUT * 1e6));
            $outageStart = hrtime(true);

            return $second;
        };
        $outage = array_fill(0, 30, new UnavailableException('down'));
        $client = new ScriptedClient([$first, $slowResponse, ...$outage], timeout: self::SHORT_TIMEOUT);
        try {
            (new HoldfastLockFactory($client))->createLock($this->name)->acquire(true);
            $this->fail('the call waited for the outage to end');
        } catch (LockAcquiringException) {
            $this->assertGreaterThanOrEqual(self::SHORT_TIMEOUT, (hrtime(true) - $outageStart) / 1e9);
        }
    }

    public static function waitsBeforeAnOutage(): array
    {
        $held = new LockHeldException('held', 'rival');
        $down = new UnavailableException('down');

        return [
            'a long poll that the outage interrupts' => [$held, $down],
            'an earlier outage, and then a holder' => [$down, $held],
            'an earlier outage, and then a pause' => [$down, new UnavailableException('paused', 503, reason: 'paused')],
        ];
    }

    public function testClientsOwnUnlimitedWaitOutlastsAnOutage(): void
    {
        $client = new ScriptedClient(array_fill(0, 6, new UnavailableException('down')), timeout: self::SHORT_TIMEOUT);
        $this->assertTrue($client->acquire($this->name, ttl: 600, wait: INF)->isValid());
    }
}
