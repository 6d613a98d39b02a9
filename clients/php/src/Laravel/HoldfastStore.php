<?php

declare(strict_types=1);

namespace Holdfast\Laravel;

use Holdfast\Client;
use Illuminate\Cache\Repository;
use Illuminate\Contracts\Cache\LockProvider;
use Illuminate\Contracts\Cache\Store;

/**
 * A cache store that keeps its locks in Holdfast and its values in another store.
 *
 * It has to do both, because WithoutOverlapping and others always take their locks from the default cache store.
 * Laravel looks for some optional methods with method_exists(), so those cannot be left to __call().
 */
class HoldfastStore implements LockProvider, Store
{
    public function __construct(private readonly Client $client, protected Store $values)
    {
    }

    /** Laravel's sessions clone a store and then change its connection, which must not affect the cache. */
    public function __clone()
    {
        $this->values = clone $this->values;
    }

    public function lock($name, $seconds = 0, $owner = null): HoldfastLock
    {
        $owner = $owner === null ? null : (string) $owner;

        return new HoldfastLock($this->client, self::hideSessionId((string) $name), (float) $seconds, $owner);
    }

    /** Session blocking names its lock after the session's ID, with which a reader of the logs could log in. */
    private static function hideSessionId(string $name): string
    {
        return preg_match('/^session:[A-Za-z0-9]{40}$/D', $name) ? 'session:' . hash('sha256', $name) : $name;
    }

    public function restoreLock($name, $owner): HoldfastLock
    {
        return $this->lock($name, 0, $owner);
    }

    public function get($key)
    {
        return $this->values->get($key);
    }

    public function many(array $keys)
    {
        return $this->values->many($keys);
    }

    public function put($key, $value, $seconds)
    {
        return $this->values->put($key, $value, $seconds);
    }

    public function putMany(array $values, $seconds)
    {
        return $this->values->putMany($values, $seconds);
    }

    public function add($key, $value, $seconds)
    {
        return (new Repository($this->values))->add($key, $value, $seconds);
    }

    /** Implements cache:prune-stale-tags, if the store of the values does. */
    public function flushStaleTags(): void
    {
        if (method_exists($this->values, 'flushStaleTags')) {
            $this->values->flushStaleTags();
        }
    }

    public function increment($key, $value = 1)
    {
        return $this->values->increment($key, $value);
    }

    public function decrement($key, $value = 1)
    {
        return $this->values->decrement($key, $value);
    }

    public function forever($key, $value)
    {
        return $this->values->forever($key, $value);
    }

    public function touch($key, $seconds)
    {
        return $this->values->touch($key, $seconds);
    }

    public function forget($key)
    {
        return $this->values->forget($key);
    }

    /** Removes the values, and leaves the locks. */
    public function flush()
    {
        return $this->values->flush();
    }

    public function getPrefix()
    {
        return $this->values->getPrefix();
    }

    public function __call(string $method, array $arguments): mixed
    {
        return $this->values->$method(...$arguments);
    }
}
