<?php

declare(strict_types=1);

namespace Holdfast\Laravel;

use Illuminate\Console\Scheduling\CacheEventMutex;
use Illuminate\Console\Scheduling\Event;

/**
 * Implements the scheduler's withoutOverlapping() with locks if its cache store is a HoldfastStore.
 *
 * Laravel 8 would use cache values instead. Laravel 13 uses locks, but tests one by acquiring it, which can make
 * another host skip its run.
 *
 * @internal
 */
final class EventMutex extends CacheEventMutex
{
    public function create(Event $event): bool
    {
        return $this->lock($event)?->acquireForSchedule() ?? parent::create($event);
    }

    public function exists(Event $event): bool
    {
        return $this->lock($event)?->isLockedForSchedule() ?? parent::exists($event);
    }

    public function forget(Event $event): void
    {
        $lock = $this->lock($event);
        if ($lock === null) {
            parent::forget($event);
        } else {
            $lock->forceRelease();
        }
    }

    private function lock(Event $event): ?HoldfastLock
    {
        $store = $this->cache->store($this->store)->getStore();

        return $store instanceof HoldfastStore ? $store->lock($event->mutexName(), $event->expiresAt * 60) : null;
    }
}
