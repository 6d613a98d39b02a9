<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** The lease has outlasted its holdAtMost. */
final class HeldTooLongException extends LockLostException
{
}
