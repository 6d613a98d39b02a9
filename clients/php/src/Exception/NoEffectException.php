<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** Thrown by the work passed to Client::once() if it failed before any side effect. The run does not count. */
class NoEffectException extends HoldfastException
{
}
