def send_receipt(order_id):
    with open("receipts.log", "a") as log:
        print(order_id, file=log)
    return order_id
