<?php

declare(strict_types=1);

namespace Holdfast\Exception;

/** No daemon could serve the request. The lock may be free or held. */
final class UnavailableException extends HoldfastException
{
}
