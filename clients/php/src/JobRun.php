<?php

declare(strict_types=1);

namespace Holdfast;

/** One run of a scheduled job. Later versions may add properties. */
final class JobRun
{
    /**
     * @internal Use Client::listJobs().
     * @param float $duration The seconds that the run took, or has taken so far. It is 0 for an interrupted run.
     * @param string $outcome "running", "succeeded", "failed", "interrupted", or "ended" if the result is unknown.
     * @param string $label Who ran it.
     * @param string $detail The first 200 bytes of a failure's message, and otherwise empty.
     */
    public function __construct(
        public readonly \DateTimeImmutable $started,
        public readonly float $duration,
        public readonly string $outcome,
        public readonly string $label,
        public readonly string $detail,
    ) {
    }
}
