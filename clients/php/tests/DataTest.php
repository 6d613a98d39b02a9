<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Exception\ConflictException;
use Holdfast\Internal\Exchange;
use Holdfast\Internal\Response;
use Holdfast\Testing\FakeClient;
use PHPUnit\Framework\TestCase;

/** Covers data that the client cannot send or read. */
final class DataTest extends TestCase
{
    private function assertUnencodable(\Closure $call): void
    {
        try {
            $call();
            $this->fail('there was no conflict');
        } catch (ConflictException $e) {
            $this->assertSame('unencodable', $e->reason);
        }
    }

    public function testResultThatCannotBeEncodedCountsAsDone(): void
    {
        $deep = array_reduce(range(1, 10_001), fn (array $inner) => [$inner], []);
        foreach ([$deep, NAN, "\xff"] as $result) {
            $client = new FakeClient();
            $this->assertUnencodable(fn () => $client->once('k', fn () => $result, ttl: 60, wait: 0));
            $this->assertUnencodable(fn () => $client->once('k', fn () => 'ran twice', ttl: 60, wait: 0));
        }
    }

    public function testResultThatJsonWouldLoseCountsAsDone(): void
    {
        $response = new class {
            public array $headers = [];
            protected int $status = 402;
        };
        $results = [
            $response,
            ['nested' => (object) ['response' => $response]],
            self::serializable([$response]),
            new \RuntimeException('declined'),
            (fn () => yield 1)(),
            fn () => 1,
            new \SplObjectStorage(),
        ];
        foreach ($results as $result) {
            $client = new FakeClient();
            $this->assertUnencodable(fn () => $client->once('k', fn () => $result, ttl: 60, wait: 0));
            $this->assertUnencodable(fn () => $client->once('k', fn () => 'ran twice', ttl: 60, wait: 0));
        }
    }

    public function testResultThatJsonKeepsIsReplayed(): void
    {
        $receipt = new class {
            public int $id = PHP_INT_MAX;
        };
        $result = [$receipt, new \stdClass(), new \ArrayObject([1]), new \DateTimeImmutable(), self::serializable(0.5)];
        $client = new FakeClient();
        foreach ([fn () => $result, fn () => 'ran twice'] as $work) {
            $this->assertSame(json_decode(json_encode($result), true), $client->once('k', $work, ttl: 60, wait: 0));
        }
    }

    private static function serializable(mixed $content): \JsonSerializable
    {
        return new class ($content) implements \JsonSerializable {
            public function __construct(private readonly mixed $content)
            {
            }

            public function jsonSerialize(): mixed
            {
                return $this->content;
            }
        };
    }

    public function testStoredResultThatCannotBeDecodedIsAConflict(): void
    {
        $exchange = new Exchange('http://daemon', '/v1/once/begin', '{}', 5);
        foreach ([str_repeat('[', 9000) . str_repeat(']', 9000), '"\ud800"', "\"\xff\""] as $result) {
            $text = "{\"state\":\"done\",\"result\":$result}";
            $this->assertUnencodable(fn () => Response::decode($exchange, 200, 'application/json', $text));
        }
    }

    public function testAnyExceptionPropagatesAndFreesItsLock(): void
    {
        $client = new FakeClient();
        $error = new \DomainException("\xff" . str_repeat('é', 1 << 20));
        try {
            $client->runJob('job', fn () => throw $error, ttl: 60, oncePer: 'month');
        } catch (\DomainException $e) {
            $this->assertSame($error, $e);
        }
        $this->assertTrue($client->runJob('job', fn () => null, ttl: 60, oncePer: 'month', wait: 0));
    }

    public function testAnyBytesAreAReason(): void
    {
        $client = new FakeClient();
        $client->acquire('a', ttl: 60, wait: 0);
        $this->assertSame(1, $client->forceRelease('a', reason: "caf\xe9"));
    }

    public function testKeyMustBeUtf8(): void
    {
        $this->expectException(\InvalidArgumentException::class);
        (new FakeClient())->once("\xff", fn () => null, ttl: 60, wait: 0);
    }
}
