package com.example.shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

@SpringBootApplication
@RestController
public class ShopApplication {
  private final Shop shop;

  ShopApplication(Shop shop) {
    this.shop = shop;
  }

  public static void main(String[] args) {
    SpringApplication.run(ShopApplication.class, args);
  }

  @GetMapping("/up")
  void up() {}

  @PostMapping("/orders/{sku}")
  ResponseEntity<Void> order(@PathVariable String sku) {
    boolean sold = shop.order(sku);
    return ResponseEntity.status(sold ? HttpStatus.CREATED : HttpStatus.CONFLICT).build();
  }

  /** Stands in for a message listener. */
  @PostMapping("/messages/{id}")
  void message(@PathVariable String id, @RequestParam(defaultValue = "false") boolean fail) {
    shop.pay(id, fail);
  }
}
