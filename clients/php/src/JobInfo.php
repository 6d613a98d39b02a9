<?php

declare(strict_types=1);

namespace Holdfast;

/** The record of a scheduled job. Later versions may add properties. */
final class JobInfo
{
    /**
     * @internal Use Client::listJobs().
     * @param string $name Without the client's prefix.
     * @param string $state The first that applies of "hung", "overdue", "failing", "running" and "ok".
     * @param ?\DateTimeImmutable $lastSuccess When the latest successful run ended, or null if there has been none.
     */
    public function __construct(
        public readonly string $name,
        public readonly string $state,
        public readonly ?\DateTimeImmutable $lastSuccess,
        public readonly JobRun $lastRun,
    ) {
    }
}
