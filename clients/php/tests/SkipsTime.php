<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Internal\Time;

/** Lets a test advance the clock of the client and its in-memory daemon, instead of sleeping. */
trait SkipsTime
{
    private float $skipped = 0.0;

    protected function tearDown(): void
    {
        $this->skip(-$this->skipped);
    }

    /** Advances the clock as a system suspend would. */
    private function skip(float $seconds): void
    {
        $suspended = new \ReflectionProperty(Time::class, 'suspended');
        $suspended->setValue(null, $suspended->getValue() + $seconds);
        $this->skipped += $seconds;
    }
}
