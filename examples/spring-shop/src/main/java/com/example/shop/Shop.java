package com.example.shop;

import io.github.holdfastgo.spring.Idempotent;
import io.github.holdfastgo.spring.Locked;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
public class Shop {
  private final JdbcClient database;

  Shop(JdbcClient database) {
    this.database = database;
  }

  /** Sells one item and returns true, or returns false if it is sold out. */
  @Locked("'stock/' + #sku")
  @Transactional
  public boolean order(String sku) {
    int quantity =
        database
            .sql("SELECT quantity FROM stock WHERE sku = ?")
            .param(sku)
            .query(Integer.class)
            .optional()
            .orElse(0);
    if (quantity == 0) {
      return false;
    }
    database.sql("UPDATE stock SET quantity = ? WHERE sku = ?").params(quantity - 1, sku).update();
    database.sql("INSERT INTO orders (sku) VALUES (?)").param(sku).update();
    return true;
  }

  /** Records a message's payment. With fail, it throws afterward, which rolls the payment back. */
  @Idempotent("'payments/' + #messageId")
  @Transactional
  public void pay(String messageId, boolean fail) {
    database.sql("INSERT INTO payments (message_id) VALUES (?)").param(messageId).update();
    if (fail) {
      throw new IllegalStateException("simulated failure of message " + messageId);
    }
  }
}
