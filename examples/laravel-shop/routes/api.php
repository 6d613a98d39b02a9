<?php

use Holdfast\Client;
use Illuminate\Http\Request;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Route;

Route::get('/up', fn () => response()->json('up'));

Route::post('/orders/{sku}', function (string $sku) {
    $sell = function () use ($sku): bool {
        $quantity = DB::table('stock')->where('sku', $sku)->value('quantity');
        if ($quantity < 1) {
            return false;
        }
        DB::table('stock')->where('sku', $sku)->update(['quantity' => $quantity - 1]);
        DB::table('orders')->insert(['sku' => $sku]);

        return true;
    };

    // The lock goes outside the transaction, so that the next buyer reads the committed quantity.
    $sold = Cache::lock("stock/$sku", 60)->block(30, fn () => DB::transaction($sell));

    return $sold ? response()->json('sold', 201) : response()->json('sold out', 409);
});

Route::post('/messages/{id}', function (Request $request, Client $locks, string $id) {
    $pay = function () use ($request, $id): int {
        $payment = DB::table('payments')->insertGetId(['message_id' => $id]);
        if ($request->boolean('fail')) {
            throw new RuntimeException('a simulated failure');
        }

        return $payment;
    };

    // The key is recorded only after the commit. After a rollback, a redelivery runs the work again.
    $payment = $locks->once("messages/$id", fn () => DB::transaction($pay), ttl: 60, wait: 30);

    return response()->json(['payment' => $payment]);
});
