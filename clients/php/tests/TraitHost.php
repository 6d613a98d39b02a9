<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Illuminate\Foundation\Application;

/** What Laravel's database traits need of a test case. */
abstract class TraitHost
{
    public bool $mockConsoleOutput = true;

    public function __construct(protected Application $app)
    {
    }

    protected function beforeApplicationDestroyed(callable $callback): void
    {
    }
}
