<?php

declare(strict_types=1);

namespace Holdfast\Internal;

/**
 * Carries requests to daemons.
 *
 * @internal
 */
interface Channel
{
    /**
     * Blocks until the exchange has an outcome, which takes at most its timeout.
     *
     * @param \Closure(): bool $interrupted Polled meanwhile. If it returns true, the call returns without an outcome.
     */
    public function send(Exchange $exchange, \Closure $interrupted): void;

    /** Closes the connection of an exchange that has no outcome. */
    public function cancel(Exchange $exchange): void;
}
