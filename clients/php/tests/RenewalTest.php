<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Client;
use Holdfast\Exception\LockHeldException;
use Holdfast\Exception\LockLostException;
use Holdfast\Laravel\HoldfastLock;
use Holdfast\Lease;
use Holdfast\Testing\FakeClient;
use PHPUnit\Framework\TestCase;
use Psr\Log\NullLogger;

/** Tests which leases are renewed, in simulated time. integration/clients tests the process that renews them. */
final class RenewalTest extends TestCase
{
    use SkipsTime;

    private FakeClient $locks;

    protected function setUp(): void
    {
        $this->locks = new FakeClient(logger: new NullLogger());
    }

    public static function methods(): iterable
    {
        yield 'withLock' => [fn (Client $c, $work, ...$o) => $c->withLock('a', $work, 30, 0, ...$o)];
        yield 'set' => [fn (Client $c, $work, ...$o) => $c->withLock(['a', 'b'], $work, 30, 0, ...$o)];
        yield 'withLease' => [
            fn (Client $c, $work, ...$o) => $c->withLease($c->acquire('a', 30, 0, autoRenew: false), $work, ...$o),
        ];
        yield 'acquire' => [fn (Client $c, $work, ...$o) => $work($c->acquire('a', 30, 0, ...$o))];
        yield 'tryAcquire' => [fn (Client $c, $work, ...$o) => $work($c->tryAcquire('a', 30, ...$o))];
        yield 'acquireAll' => [fn (Client $c, $work, ...$o) => $work($c->acquireAll(['a', 'b'], 30, 0, ...$o))];
        yield 'adopt' => [fn (Client $c, $work, ...$o) => $work($c->adopt($c->acquire('a', 30, 0)->detach(), ...$o))];
        yield 'once' => [fn (Client $c, $work, ...$o) => $c->once('a', $work, 30, 0, ...$o)];
        yield 'runJob' => [fn (Client $c, $work, ...$o) => $c->runJob('a', $work, 30, ...$o, holdAtLeast: 5)];
        yield 'oncePer' => [fn (Client $c, $work, ...$o) => $c->runJob('a', $work, 30, ...$o, oncePer: 'day')];
    }

    /** @dataProvider methods */
    public function testWorkOutlastsItsTtlUnlessItOptsOut(\Closure $call): void
    {
        $work = function ($lease): void {
            $this->skip(40);
            $lease->check();
        };
        $call($this->locks, $work);

        $this->locks->reset();
        $this->expectException(LockLostException::class);
        $call($this->locks, $work, autoRenew: false);
    }

    public function testLeaderOutlastsItsTtl(): void
    {
        $this->locks->lead('a', function (Lease $lease): void {
            $this->assertSame(1, $lease->token);
            $this->skip(40);
        }, ttl: 30, wait: 0);
    }

    public function testLaravelsLockKeepsItsTtl(): void
    {
        Environment::requireClass(\Illuminate\Cache\Lock::class, 'laravel/framework');
        (new HoldfastLock($this->locks, 'a', 30, null))->get(function (): void {
            $this->skip(40);
            $this->assertSame([], $this->locks->inspect('a')->holders);
        });
    }

    /**
     * @testWith ["a"]
     *           [["a", "b"]]
     */
    public function testReentrantCallbackRenewsOnlyWhileItRuns(string|array $name): void
    {
        $outer = $this->locks->acquire('a', ttl: 30, wait: 0, autoRenew: false);
        foreach ([1, 2] as $_) {
            $this->locks->withLock($name, function () use ($name): void {
                $this->locks->withLock($name, fn () => null, ttl: 30, wait: 0, reentrant: true);
                $this->skip(40);
            }, ttl: 30, wait: 0, reentrant: true);
            $this->assertTrue($outer->isValid());
        }
        $this->skip(40);
        $this->assertFalse($outer->isValid());
    }

    public function testHandleHasOneAdopterAtATime(): void
    {
        $handle = $this->locks->acquire('a', ttl: 30, wait: 0)->detach();
        $first = $this->locks->adopt($handle, autoRenew: false);
        $first->refresh(600);
        $this->skip(500);
        $this->assertSame(['a'], array_column($this->locks->listLocks()->locks, 'name'));
        $this->assertTrue($first->isValid());

        $this->expectException(LockHeldException::class);
        $this->expectExceptionMessage('the handle of lock a is in use');
        $this->locks->adopt($handle);
    }

    public function testFormerAdopterLeavesTheNextOneAlone(): void
    {
        $handle = $this->locks->acquire('a', ttl: 30, wait: 0)->detach();
        $first = $this->locks->adopt($handle, autoRenew: false);
        $this->locks->resume($handle)->refresh(600); // as "holdfast renew" would
        $this->skip(40);
        $second = $this->locks->adopt($handle);
        try {
            $first->release();
            $this->fail('the release reported no loss');
        } catch (LockLostException) {
            $this->assertTrue($second->verify());
        }
    }
}
