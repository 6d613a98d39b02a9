<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Exception\HoldfastException;

/**
 * One request, and its outcome once that is known.
 *
 * @internal
 */
final class Exchange
{
    public readonly float $sent;
    public Response|HoldfastException|null $outcome = null;

    /** The response's header Holdfast-Warning, if any. */
    public ?string $warning = null;

    /** How often the request may have reached the daemon: 0 without a connection, and 2 if curl repeated it. */
    public int $deliveries = 1;

    /** @param ?string $body The JSON of a POST, or null for a GET. */
    public function __construct(
        public readonly string $daemon,
        public readonly string $path,
        public readonly ?string $body,
        public readonly float $timeout,
    ) {
        $this->sent = Time::now();
    }
}
