<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** The lease has ended. Another process may have acquired the lock. */
class LockLostException extends HoldfastException
{
}
