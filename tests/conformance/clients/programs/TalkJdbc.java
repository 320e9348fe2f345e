// JDBC: types both ways, batches, generated keys, savepoints, cursors, COPY, cancel, metadata; prints what comes back.

import java.io.*;
import java.math.BigDecimal;
import java.sql.*;
import java.time.*;
import java.util.*;
import org.postgresql.PGConnection;

public class TalkJdbc {
    // From its fifth use on the driver names a statement, and asks for binary values.
    static final int USES = 7;

    interface Step { void run() throws Exception; }

    public static void main(String[] arguments) throws Exception {
        var told = System.getenv();
        var url = "jdbc:postgresql://%s:%s/%s"
            .formatted(told.get("PGHOST"), told.get("PGPORT"), told.get("PGDATABASE"));
        try (var connection = DriverManager.getConnection(url, told.get("PGUSER"), told.get("PGPASSWORD"))) {
            types(connection);
            changes(connection);
            transactions(connection);
            metadata(connection.getMetaData());
        }
    }

    static void types(Connection connection) throws Exception {
        var moment = LocalDateTime.of(2020, 1, 2, 3, 4, 5, 6000);
        Object[] values = {
            true, (short) 1, 2, 1L << 40, 1.5f, 0.1, new BigDecimal("-3.10"), "t\u00ebxt", new byte[] {0, 1},
            moment, moment.toLocalDate(), moment.toLocalTime(), moment.atOffset(ZoneOffset.ofHours(2)),
            new UUID(0, 7), new int[] {1, 2}, connection.createArrayOf("text", new String[] {"a,b", null}),
        };
        var echo = connection.prepareStatement("SELECT ?" + ", ?".repeat(values.length - 1));
        for (int use = 0; use < USES; use++) {
            for (int place = 0; place < values.length; place++) echo.setObject(place + 1, values[place]);
            show(echo.executeQuery());
        }
        show(connection.createStatement().executeQuery("SELECT '{\"a\": 1}'::jsonb, interval '1 day 2 s', NULL::int"));
    }

    static void changes(Connection connection) throws Exception {
        var plain = connection.createStatement();
        plain.execute("CREATE TABLE guests (id serial PRIMARY KEY, name varchar(9) NOT NULL UNIQUE);"
            + "CREATE TABLE visits (guest int REFERENCES guests ON DELETE CASCADE, paid numeric(6, 2) DEFAULT 0)");
        var insert = connection.prepareStatement(
            "INSERT INTO guests (name) VALUES (?)", Statement.RETURN_GENERATED_KEYS);
        for (int use = 0; use < USES; use++) {
            insert.setString(1, "guest " + use);
            insert.addBatch();
        }
        System.out.println(Arrays.toString(insert.executeBatch()));
        show(insert.getGeneratedKeys());
        insert.setString(1, "twice");
        insert.addBatch();
        insert.addBatch();
        refused(insert::executeBatch);
        var copying = connection.unwrap(PGConnection.class).getCopyAPI();
        System.out.println(copying.copyIn("COPY visits FROM STDIN", new StringReader("1\t2.5\n2\t\\N\n")));
        copying.copyOut("COPY visits TO STDOUT CSV", System.out);
        plain.setQueryTimeout(1);
        refused(() -> plain.execute("SELECT pg_sleep(60)"));
    }

    static void transactions(Connection connection) throws Exception {
        connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
        connection.setAutoCommit(false);
        var plain = connection.createStatement();
        System.out.println(plain.executeUpdate("DELETE FROM guests WHERE id = 1"));
        var savepoint = connection.setSavepoint();
        refused(() -> plain.execute("INSERT INTO visits VALUES (1)"));
        refused(() -> plain.execute("SELECT 1"));
        connection.rollback(savepoint);
        plain.setFetchSize(2);
        show(plain.executeQuery("SELECT * FROM guests LEFT JOIN visits ON guest = id ORDER BY id"));
        connection.setAutoCommit(true);
        System.out.println(connection.getTransactionIsolation() + " " + connection.isValid(10));
    }

    static void metadata(DatabaseMetaData about) throws Exception {
        show(about.getSchemas());
        show(about.getTables(null, "public", "%", new String[] {"TABLE", "SEQUENCE"}));
        show(about.getColumns(null, "public", "%s", "%"));
        show(about.getPrimaryKeys(null, "public", "guests"));
        show(about.getBestRowIdentifier(null, "public", "guests", 0, false));
        show(about.getImportedKeys(null, "public", "visits"));
        show(about.getTablePrivileges(null, "public", "visits"));
        show(about.getFunctions(null, "public", "%"));
        var indexes = about.getIndexInfo(null, "public", "guests", false, true);
        while (indexes.next())
            System.out.println(indexes.getString("INDEX_NAME") + " " + indexes.getString("COLUMN_NAME"));
        System.out.println(about.getTypeInfo().next() + " " + about.getSQLKeywords().length());
    }

    static void show(ResultSet rows) throws SQLException {
        var columns = rows.getMetaData();
        while (rows.next()) {
            var row = new ArrayList<Object>();
            for (int place = 1; place <= columns.getColumnCount(); place++) {
                row.add(columns.getColumnTypeName(place));
                row.add(rows.getObject(place));
            }
            System.out.println(Arrays.deepToString(row.toArray()));
        }
    }

    static void refused(Step step) throws Exception {
        try {
            step.run();
        } catch (SQLException error) {
            System.out.println(error.getSQLState());
            return;
        }
        throw new AssertionError("it was not refused");
    }
}
