<?php

declare(strict_types=1);

namespace Holdfast\Internal;

// phpcs:disable PSR1.Methods.CamelCapsMethodName -- PHP names the methods of a stream wrapper.

/**
 * A stream that calls a function when it is closed. PHP closes the remaining streams, newest first, as the last step
 * of every request. Nothing else is that late or that certain: a fatal error skips the destructors, and a shutdown
 * function that exits skips the others.
 *
 * @internal
 */
final class Finalizer
{
    private const SCHEME = 'holdfast-finalizer';

    /** @var resource Set by PHP. */
    public $context;

    private \Closure $onClose;

    /** @return resource */
    public static function open(\Closure $onClose)
    {
        if (!in_array(self::SCHEME, stream_get_wrappers(), true)) {
            stream_wrapper_register(self::SCHEME, self::class);
        }
        $context = stream_context_create([self::SCHEME => ['onClose' => $onClose]]);

        return fopen(self::SCHEME . '://', 'r', context: $context);
    }

    public function stream_open(): bool
    {
        $this->onClose = stream_context_get_options($this->context)[self::SCHEME]['onClose'];

        return true;
    }

    public function stream_close(): void
    {
        ($this->onClose)();
    }
}
