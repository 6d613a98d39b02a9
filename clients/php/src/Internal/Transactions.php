<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * Keeps a lock from ending before the caller's database transaction does. A framework's adapter says how to see one.
 *
 * @internal
 */
final class Transactions
{
    /** @var ?\Closure(): ?string Returns the name of a connection on which the caller has a transaction. */
    public static ?\Closure $findOpen = null;

    /** @throws \LogicException If a transaction is open. */
    public static function refuseOpen(string $lock): void
    {
        $connection = self::$findOpen === null ? null : (self::$findOpen)();
        if ($connection !== null) {
            throw new \LogicException(
                "lock $lock could end before the open transaction on connection \"$connection\" is committed or rolled"
                . ' back; take the lock first and call DB::transaction() inside it, or make this call in'
                . ' DB::afterCommit(); if the work writes nothing in that transaction, pass inTransaction: true',
            );
        }
    }
}
