<?php

namespace App;

use Holdfast\Exception\UnavailableException;
use Illuminate\Http\Request;

/** The application's own code in clients/php/*.md. See ../../../../recipes_test.go. */
final class Services
{
    public static function verifyEvent(Request $request): array
    {
        return ['id' => $request->query('id')];
    }

    public static function exportAccount(string $accountId): void
    {
        self::call('export');
    }

    public static function sendReport(): void
    {
        self::call('report');
    }

    public static function unsentStatements(): array
    {
        return ['the only batch'];
    }

    public static function sendStatements(string $batch): void
    {
        self::call('statements');
    }

    public static function shipOrder(array $event): string
    {
        return self::call('ship');
    }

    public static function requireUser(Request $request): string
    {
        return $request->header('X-User');
    }

    public static function charge(string $userId, array $order, string $key): string
    {
        return self::call("charge?key=$key");
    }

    public static function findReceipt(string $key): ?string
    {
        return $key === '04933284cf82d53aa432d51cd5136dd6' ? 'earlier-receipt' : null; // see paymentThatProviderFinds
    }

    public static function publishOutbox(): void
    {
        self::call('outbox');
    }

    public static function renderInvoice(string $id): string
    {
        return self::call('render');
    }

    public static function sendInvoice(string $id): void
    {
        self::call('invoice');
    }

    public static function fetchPrice(string $sku): int
    {
        return (int) self::call('price');
    }

    public static function updatePreview(string $id): void
    {
        if (self::call('preview') === 'outage') {
            throw new UnavailableException('from the work');
        }
    }

    /** Laravel turns the warning about a failed request into an exception. */
    private static function call(string $service): string
    {
        return file_get_contents(getenv('SERVICES_URL') . "/$service");
    }
}
