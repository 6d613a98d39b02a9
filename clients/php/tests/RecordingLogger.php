<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Psr\Log\AbstractLogger;

/** A logger that keeps its messages. */
final class RecordingLogger extends AbstractLogger
{
    /** @var list<string> */
    public array $lines = [];

    public function log($level, $message, array $context = []): void
    {
        $this->lines[] = $message;
    }
}
