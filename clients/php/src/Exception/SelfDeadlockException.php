<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** The client would wait for a lock that it holds itself. */
final class SelfDeadlockException extends HoldfastException
{
}
