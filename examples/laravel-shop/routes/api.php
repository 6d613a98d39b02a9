<?php

use Holdfast\Client;
use Holdfast\Exception\NotRecordedException;
use Holdfast\Exception\UnavailableException;
use Holdfast\Lease;
use Illuminate\Contracts\Cache\LockTimeoutException;
use Illuminate\Http\Request;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Route;

Route::get('/up', fn () => response()->json('up'));

Route::post('/orders/{sku}', function (string $sku) {
    $lock = Cache::lock("stock/$sku", 30);
    $sell = function () use ($lock, $sku): bool {
        $quantity = DB::table('stock')->where('sku', $sku)->value('quantity');
        if ($quantity < 1) {
            return false;
        }
        DB::table('stock')->where('sku', $sku)->update(['quantity' => $quantity - 1]);
        DB::table('orders')->insert(['sku' => $sku]);
        $lock->lease()->check(); // rolls back if the request has outlasted its lock

        return true;
    };

    // The lock goes outside the transaction, so that the next buyer reads the committed quantity.
    try {
        $sold = $lock->block(5, fn () => DB::transaction($sell));
    } catch (LockTimeoutException | UnavailableException) {
        return response()->json('busy', 503, ['Retry-After' => '1']);
    }

    return $sold ? response()->json('sold', 201) : response()->json('sold out', 409);
});

Route::post('/messages/{id}', function (Request $request, Client $locks, string $id) {
    $pay = function (Lease $lease) use ($request, $id): int {
        $payment = DB::table('payments')->insertGetId(['message_id' => $id]);
        if ($request->boolean('fail')) {
            throw new RuntimeException('a simulated failure');
        }
        $lease->check();

        return $payment;
    };

    // The key is recorded only after the commit. After a rollback, a redelivery runs the work again.
    $payInTransaction = fn (Lease $lease) => DB::transaction(fn () => $pay($lease));
    try {
        $payment = $locks->once("messages/$id", $payInTransaction, ttl: 30, wait: 5);
    } catch (NotRecordedException $e) { // the payment has committed, and an error would cause a redelivery
        logger()->error("message $id was not recorded", ['exception' => $e]);
        $payment = $e->result;
    }

    return response()->json(['payment' => $payment]);
});
