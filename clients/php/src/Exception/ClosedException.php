<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** Client::close() has been called. */
final class ClosedException extends HoldfastException
{
}
