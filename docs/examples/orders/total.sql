SELECT count(*) AS orders, coalesce(sum(amount), 0) AS amount
FROM orders
WHERE day = :day;
