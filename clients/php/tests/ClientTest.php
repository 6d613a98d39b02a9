<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Client;
use Holdfast\Exception\LockLostException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Lease;
use PHPUnit\Framework\TestCase;

/** Covers what the scenarios in integration/clients do not. It needs a daemon at HOLDFAST_TEST_URL. */
final class ClientTest extends TestCase
{
    private Client $client;
    private string $name;

    protected function setUp(): void
    {
        $this->client = new Client(getenv('HOLDFAST_TEST_URL'));
        $this->name = uniqid('php/', true);
    }

    public function testWithLockReleases(): void
    {
        $this->assertSame(7, $this->client->withLock($this->name, fn () => 7, ttl: 60, wait: 0));
        $this->assertNotNull($this->client->tryAcquire($this->name, ttl: 60, shared: true));
        $this->assertNull($this->client->tryAcquire($this->name, ttl: 60));
    }

    public function testWithLockReportsLoss(): void
    {
        $this->expectException(LockLostException::class);
        $this->client->withLock($this->name, fn (Lease $lease) => $this->client->adopt($lease->id())->release(), 60);
    }

    public function testWithLockPrefersExceptionFromWork(): void
    {
        $this->expectException(\DomainException::class);
        $this->client->withLock($this->name, function (Lease $lease): void {
            $this->client->adopt($lease->id())->release();
            throw new \DomainException();
        }, 60);
    }

    public function testRefusedConnectionDoesNotHideLoss(): void
    {
        $stub = getenv('HOLDFAST_TEST_STUB_URL');
        $lease = (new Client(["$stub/misdirected", 'http://127.0.0.1:1', "$stub/gone"]))->acquire('stub', 60);
        $this->assertSame('18446744073709551615', $lease->token);
        $this->expectException(LockLostException::class);
        $lease->release();
    }

    public function testStalledBodyTimesOut(): void
    {
        $this->expectException(UnavailableException::class);
        (new Client(getenv('HOLDFAST_TEST_STUB_URL') . '/stalled', timeout: 0.5))->forget('key');
    }

    /** @dataProvider invalidArguments */
    public function testInvalidArguments(array $arguments): void
    {
        $this->expectException(\InvalidArgumentException::class);
        $this->client->acquire(...$arguments + ['name' => $this->name, 'ttl' => 60]);
    }

    public static function invalidArguments(): iterable
    {
        yield [['ttl' => 0]];
        yield [['ttl' => INF]];
        yield [['wait' => NAN]];
        yield [['holdAtLeast' => -1]];
        yield [['shared' => true, 'limit' => 2]];
        yield [['name' => "\xff"]];
    }
}
