DELIMITER //
CREATE PROCEDURE /*!80029 IF NOT EXISTS */ /*M! IF NOT EXISTS */ holdfast_upgrade_to_2()
SQL SECURITY INVOKER COMMENT 'moves the queues of schema version 1 to holdfast_queue; can resume after a failure'
BEGIN
  DECLARE lock_name, line, numbers, remainder VARBINARY(1024);
  DECLARE unparsed LONGBLOB;
  DECLARE next_ticket BIGINT;
  DECLARE done BOOLEAN DEFAULT FALSE;
  DECLARE queues CURSOR FOR SELECT name, retired_queue FROM holdfast_locks WHERE LENGTH(retired_queue) > 0;
  DECLARE CONTINUE HANDLER FOR NOT FOUND SET done = TRUE;

  -- Clients of version 1 cannot grant, renew or release anything without this column.
  IF EXISTS (
    SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_locks' AND column_name = 'queue'
  ) THEN
    ALTER TABLE holdfast_locks RENAME COLUMN queue TO retired_queue;
  END IF;

  IF EXISTS (
    SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'holdfast_locks' AND column_name = 'retired_queue'
  ) THEN
    START TRANSACTION;
    OPEN queues;
    FETCH queues INTO lock_name, unparsed;
    WHILE NOT done DO
      SET next_ticket = 1;
      WHILE LENGTH(unparsed) > 0 DO
        -- Each entry has the form <newline>OWNER TOKEN EXPIRY TTL<tab>LIMIT LABEL.
        SET line = SUBSTRING(SUBSTRING_INDEX(unparsed, x'0a', 2), 2);
        SET unparsed = SUBSTRING(unparsed, LENGTH(line) + 2);
        SET numbers = SUBSTRING_INDEX(SUBSTRING_INDEX(line, x'09', 1), ' ', -3);
        SET remainder = SUBSTRING_INDEX(line, x'09', -1);
        INSERT INTO holdfast_queue SET
          name = lock_name,
          ticket = next_ticket,
          owner = SUBSTRING_INDEX(line, ' ', 1),
          token = SUBSTRING_INDEX(numbers, ' ', 1),
          expiry = SUBSTRING_INDEX(SUBSTRING_INDEX(numbers, ' ', 2), ' ', -1),
          ttl = SUBSTRING_INDEX(numbers, ' ', -1),
          max_holders = SUBSTRING_INDEX(remainder, ' ', 1),
          label = SUBSTRING(remainder, LOCATE(' ', remainder) + 1)
        ON DUPLICATE KEY UPDATE ticket = ticket;
        SET next_ticket = next_ticket + 1;
      END WHILE;
      FETCH queues INTO lock_name, unparsed;
    END WHILE;
    CLOSE queues;
    COMMIT AND NO CHAIN NO RELEASE;

    ALTER TABLE holdfast_locks
      DROP COLUMN retired_queue,
      ADD COLUMN head BIGINT NOT NULL COMMENT 'no entry in holdfast_queue has a smaller token' AFTER token;
  END IF;
END//
DELIMITER ;

CALL holdfast_upgrade_to_2();
DROP PROCEDURE IF EXISTS holdfast_upgrade_to_2;

-- Clients start only after this statement, so a repeated copy cannot revive a released entry.
ALTER TABLE holdfast_locks COMMENT 'holdfast schema version 3';
