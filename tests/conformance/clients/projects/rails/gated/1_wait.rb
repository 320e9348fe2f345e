# Reports that it has started, then keeps the migration lock until its standard input is closed.
class Wait < ActiveRecord::Migration[6.1]
  def change
    $stdout.puts "migrating"
    $stdout.flush
    $stdin.read
    create_table :made_once
  end
end
