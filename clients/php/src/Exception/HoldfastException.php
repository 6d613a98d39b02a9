<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/**
 * The base class of lock failures. A direct instance reports a request that retrying cannot fix, such as one with a
 * bad access token or an unsupported TTL. getCode() returns the HTTP status, or 0 if there was no response.
 */
class HoldfastException extends \RuntimeException
{
}
