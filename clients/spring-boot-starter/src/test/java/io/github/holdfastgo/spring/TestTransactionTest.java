package io.github.holdfastgo.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.holdfastgo.testing.FakeClient;
import java.util.ArrayList;
import java.util.List;
import org.h2.jdbcx.JdbcDataSource;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The transaction in which Spring runs a test is not the application's, and refuses nothing. */
@SpringJUnitConfig
@DirtiesContext
@Transactional(isolation = Isolation.REPEATABLE_READ)
class TestTransactionTest {
  @Configuration(proxyBeanMethods = false)
  @ImportAutoConfiguration(HoldfastAutoConfiguration.class)
  @Import(Shop.class)
  static class Beans {
    @Bean
    FakeClient locks() {
      return new FakeClient();
    }

    @Bean
    JdbcTransactionManager transactionManager() {
      var database = new JdbcDataSource();
      database.setURL("jdbc:h2:mem:tests");
      return new JdbcTransactionManager(database);
    }
  }

  static class Shop {
    @Locked("'stock'")
    void buy(List<String> runs) {
      runs.add("buy");
    }

    @ScheduledJob(value = "report", holdAtLeast = "5m")
    void report(List<String> runs) {
      runs.add("report");
    }
  }

  @Autowired FakeClient locks;
  @Autowired Shop shop;

  @Test
  void runsEveryKindOfWork() throws Exception {
    assertThat(TransactionSynchronizationManager.isActualTransactionActive()).isTrue();
    var runs = new ArrayList<String>();
    shop.buy(runs);
    shop.report(runs);
    locks.withLock("lock", lease -> runs.add("lock"));
    locks.once("key", Boolean.class, lease -> runs.add("once"));
    assertThat(runs).containsExactly("buy", "report", "lock", "once");
  }
}
