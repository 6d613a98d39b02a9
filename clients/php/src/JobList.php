<?php

declare(strict_types=1);

namespace Holdfast;

/** A listing of job records. Later versions may add properties. */
final class JobList
{
    /**
     * @internal Use Client::listJobs().
     * @param list<JobInfo> $jobs Sorted by name.
     * @param bool $more Whether the limit has left some out.
     */
    public function __construct(
        public readonly array $jobs,
        public readonly bool $more,
    ) {
    }
}
