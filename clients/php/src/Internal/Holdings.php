<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\SelfDeadlockException;

/**
 * The locks that a client holds, which its further requests must take into account.
 *
 * @internal
 */
final class Holdings
{
    public const LEADER_PREFIX = 'leader/';

    /** So many long lease IDs fit into a request. */
    private const MAX_IDS = 8;

    /** @var array<array-key, Hold> By name, from the oldest to the newest. Some may have ended. */
    private array $holds = [];

    /** The size at which to drop the holds that have ended. Doubling it keeps the cost of add() constant. */
    private int $pruneAt = 16;

    public function add(Hold $hold): void
    {
        unset($this->holds[$hold->name]);
        $this->holds[$hold->name] = $hold;
        if (count($this->holds) >= $this->pruneAt) {
            $this->holds = array_filter($this->holds, self::isHeld(...));
            $this->pruneAt = 2 * count($this->holds) + 16;
        }
    }

    /** Reports whether a request for the named lock would reenter it, or fail for trying to. */
    public function has(string $name, LockOptions $options): bool
    {
        return $options->tracked && isset($this->holds[$name]) && self::isHeld($this->holds[$name]);
    }

    /**
     * Returns the hold that a request shares, or null if the client does not hold the lock.
     *
     * @throws SelfDeadlockException If the request may not share it.
     */
    public function reenter(string $name, LockOptions $options): ?Hold
    {
        if (!$this->has($name, $options)) {
            return null;
        }
        $hold = $this->holds[$name];
        $outer = $hold->options;
        if (!in_array($outer?->mode, [LockOptions::EXCLUSIVE, $options->mode], true)) {
            throw new SelfDeadlockException(
                "this client holds lock $name in another mode; release it, acquire it again and reread the data",
            );
        }
        if (!$options->reentrant) {
            $advice = $options->mode > 1
                ? 'a caller gets only one permit of a semaphore, which a reentrant call shares'
                : 'release it or pass reentrant: true';
            throw new SelfDeadlockException("this client already holds lock $name; $advice");
        }
        $holdTime = [$options->holdAtLeast, $options->holdAtMost];
        if ($holdTime !== [0.0, 0.0] && $holdTime !== [$outer->holdAtLeast, $outer->holdAtMost]) {
            throw new \InvalidArgumentException(
                'a reentrant acquire cannot change holdAtLeast or holdAtMost; set them on the outermost one',
            );
        }

        return $hold;
    }

    /** @return list<string> The IDs of the newest leases that can be part of a deadlock. */
    public function ids(): array
    {
        // Candidates are meant to wait forever. The daemon cannot recognize an election under the client's prefix.
        $blocks = fn (Hold $hold) => self::isHeld($hold) && !str_starts_with($hold->name, self::LEADER_PREFIX);
        $newest = array_slice(array_values(array_filter($this->holds, $blocks)), -self::MAX_IDS);

        return array_map(fn (Hold $hold) => $hold->id(), $newest);
    }

    /**
     * Returns the newest of the given holds that the caller still has.
     *
     * @param \WeakMap<Hold, true> $holds From the oldest to the newest.
     */
    public static function innermost(\WeakMap $holds): ?Hold
    {
        $candidates = [];
        foreach ($holds as $hold => $_) {
            $candidates[] = $hold;
        }
        foreach (array_reverse($candidates) as $hold) {
            if (self::isHeld($hold)) {
                return $hold;
            }
        }

        return null;
    }

    /** A forked child is another caller, and queues for its parent's locks. */
    private static function isHeld(Hold $hold): bool
    {
        return $hold->remaining() > 0 && $hold->pid === getmypid();
    }
}
